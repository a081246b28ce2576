// What the guide does not show of the Go module. These tests run in the guide's project.
package orders_test

import (
	"net"
	"net/http"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"dohle"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// produce returns the offset of a new record.
func produce(t *testing.T, cluster *dohle.Cluster, topic string, options ...kgo.Opt) (int64, error) {
	client := must(kgo.NewClient(append(options, kgo.SeedBrokers(cluster.Brokers...))...))
	defer client.Close()

	record, err := client.ProduceSync(t.Context(), &kgo.Record{Topic: topic}).First()
	return record.Offset, err
}

func isListening(address string) bool {
	connection, err := net.Dial("tcp", address)
	if err == nil {
		connection.Close()
	}

	return err == nil
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}

	return value
}

func expect[T comparable](t *testing.T, actual, expected T) {
	t.Helper()
	if actual != expected {
		t.Fatalf("expected %v, but got %v", expected, actual)
	}
}

func expectError(t *testing.T, err error, part string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), part) {
		t.Fatalf("expected an error with %q, but got %v", part, err)
	}
}

func TestRulesApplyWithinTheirLimits(t *testing.T) {
	cluster := dohle.Start(t, dohle.Topics("orders", "other"), dohle.Failures())
	failure := must(cluster.Fail("Produce", "MESSAGE_TOO_LARGE", dohle.ForTopic("orders"), dohle.Times(1)))
	expect(t, must(produce(t, cluster, "other")), 0)
	_, err := produce(t, cluster, "orders")
	expectError(t, err, "MESSAGE_TOO_LARGE")
	expect(t, must(produce(t, cluster, "orders")), 0)
	expect(t, must(failure.Fired()), 1)

	loss := must(cluster.LoseResponse("Produce", dohle.Times(1)))
	expect(t, must(produce(t, cluster, "orders", kgo.MetadataMinAge(10*time.Millisecond))), 1)
	expect(t, must(loss.Fired()), 1)

	delay := must(cluster.Delay("Produce", 300*time.Millisecond))
	before := time.Now()
	must(produce(t, cluster, "orders"))
	expect(t, time.Since(before) >= 300*time.Millisecond, true)

	expect(t, delay.Remove(), nil)
	must(produce(t, cluster, "orders"))
	expect(t, must(delay.Fired()), 1)

	_, err = cluster.LoseResponse("Produce", dohle.ForGroup("billing"))
	expectError(t, err, "group")
}

func TestSettingsReachASecuredClusterBeforeAndAfterAReset(t *testing.T) {
	cluster := dohle.Start(t, dohle.Topics("orders"), dohle.Users("alice:a:b c"), dohle.TLS())
	expect(t, cluster.ClientSettings["ssl.ca.location"], cluster.CAFile)

	login := kgo.SASL(scram.Auth{User: "alice", Pass: "a:b c"}.AsSha512Mechanism())
	expect(t, must(produce(t, cluster, "orders", login, kgo.DialTLSConfig(cluster.TLSConfig))), 0)
	expect(t, cluster.Reset(), nil)
	expect(t, must(produce(t, cluster, "orders", login, kgo.DialTLSConfig(cluster.TLSConfig))), 0)

	tool := exec.Command(must(dohle.Binary()), "kafka-topics", "--list",
		"--bootstrap-server", cluster.BootstrapServers, "--command-config", cluster.ClientConfigFile)
	expect(t, strings.Contains(string(must(tool.Output())), "orders"), true)
}

func TestNodesHaveTheirAddressesAndEndWithTheTest(t *testing.T) {
	unreachable := dohle.Start(t, dohle.Nodes(2), dohle.Listen("127.0.0.2"), dohle.Port(19092), dohle.Advertise("localhost"))
	expect(t, unreachable.Nodes[1], dohle.Node{ID: 2, Address: "127.0.0.2:19093", AdvertisedAddress: "localhost:19093"})

	var cluster *dohle.Cluster
	t.Run("owner", func(t *testing.T) {
		cluster = dohle.Start(t, dohle.Nodes(2), dohle.Overrides("registry.listener="))
		expect(t, cluster.SchemaRegistryURL, "")
		page := must(http.Get(cluster.Console))
		defer page.Body.Close()
		expect(t, page.StatusCode, http.StatusOK)

		expect(t, cluster.Shutdown(2), nil)
		expect(t, isListening(cluster.Nodes[1].Address), false)
		expect(t, cluster.Start(2), nil)
		expect(t, isListening(cluster.Nodes[1].Address), true)
	})

	expect(t, isListening(cluster.Nodes[1].Address), false)
	expectError(t, cluster.Reset(), "has stopped")
}

func TestClusterOutlivesTheThreadThatHasStartedIt(t *testing.T) {
	started := make(chan *dohle.Cluster)
	go func() {
		// The thread ends with a goroutine that is locked to it.
		runtime.LockOSThread()
		started <- must(dohle.New(dohle.Topics("orders"), dohle.Failures()))
	}()
	cluster := <-started
	defer cluster.Stop()

	// The response comes later than several of the checks that dohle dev makes of its parent.
	must(cluster.Delay("Produce", 500*time.Millisecond))
	expect(t, must(produce(t, cluster, "orders", kgo.RecordDeliveryTimeout(10*time.Second))), 0)
}

func TestMistakesAreNamed(t *testing.T) {
	_, err := dohle.Start(t).LoseResponse("Produce")
	expectError(t, err, "--failures")
	_, err = dohle.New(dohle.Nodes(10))
	expectError(t, err, "--nodes")
}

func TestBinaryIsFoundByItsVariableOrAskedFor(t *testing.T) {
	binary := must(dohle.Binary())
	t.Setenv("PATH", t.TempDir())
	_, err := dohle.New()
	expectError(t, err, "make package")

	t.Setenv("DOHLE_BIN", binary)
	expect(t, isListening(dohle.Start(t).BootstrapServers), true)
}
