// Package dohle starts a Kafka-compatible cluster for tests. It is a thin layer over `dohle dev`.
//
// It runs the binary that the variable DOHLE_BIN names, or else the dohle on the PATH.
package dohle

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
)

// Cluster is a running cluster. Several goroutines may use it. An action that it refuses returns the reason as an error.
type Cluster struct {
	// Brokers has the advertised addresses of the brokers.
	Brokers []string
	// BootstrapServers has the same, as the value of bootstrap.servers.
	BootstrapServers string
	// ClientSettings has the settings with which librdkafka connects: the brokers and, as needed, the first user's
	// login and the CA.
	ClientSettings map[string]string
	// ClientConfigFile is the path of a file with the same for Java, as --command-config of Kafka's tools takes it.
	ClientConfigFile string
	// CAFile is the path of the PEM file with the certificate of the cluster's CA. It is empty without [TLS].
	CAFile string
	// TLSConfig trusts that CA. It is nil without [TLS].
	TLSConfig *tls.Config
	// SchemaRegistryURL is empty if the schema registry is turned off.
	SchemaRegistryURL string
	// Console is the URL of the web console. It is empty if the console is turned off.
	Console string
	// Nodes has all nodes in the order of their ids, whether they run or not.
	Nodes []Node

	process *process
	control string
}

// Node is one node of a cluster.
type Node struct {
	// ID counts from 1.
	ID int `json:"id"`
	// Address is where the node listens, as IP:PORT. It is the upstream for a proxy such as Toxiproxy.
	Address string `json:"address"`
	// AdvertisedAddress is the address that the node gives to clients.
	AdvertisedAddress string `json:"advertised_address"`
}

// Start starts a cluster that ends with the test, and returns once all topics have leaders. If the cluster cannot
// start, the test fails with the reason.
func Start(t testing.TB, options ...Option) *Cluster {
	t.Helper()
	cluster, err := New(options...)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(cluster.Stop)
	return cluster
}

// New is like [Start] for a cluster that several tests share, as in TestMain. The cluster ends with [Cluster.Stop] or
// with this process.
func New(options ...Option) (*Cluster, error) {
	process, line, err := startProcess(argumentsOf(options))
	if err != nil {
		return nil, err
	}

	cluster, err := clusterOf(process, line)
	if err != nil {
		process.stop()
		return nil, err
	}

	return cluster, nil
}

func clusterOf(process *process, line []byte) (*Cluster, error) {
	var printed struct {
		BootstrapServers  string                       `json:"bootstrap_servers"`
		ClientSettings    map[string]map[string]string `json:"client_settings"`
		ClientConfigFile  string                       `json:"client_config_file"`
		CAFile            string                       `json:"ca_file"`
		SchemaRegistryURL string                       `json:"schema_registry_url"`
		Console           string                       `json:"console"`
		Nodes             []Node                       `json:"nodes"`
		Control           string                       `json:"control"`
	}
	if err := json.Unmarshal(line, &printed); err != nil {
		return nil, fmt.Errorf("dohle dev has not printed its addresses, but %q: %w", line, err)
	}
	if printed.ClientSettings == nil {
		return nil, fmt.Errorf("%s is older than this module: it gives out no client settings", process.binary)
	}

	tlsConfig, err := trusting(printed.CAFile)
	if err != nil {
		return nil, err
	}

	return &Cluster{
		Brokers:           strings.Split(printed.BootstrapServers, ","),
		BootstrapServers:  printed.BootstrapServers,
		ClientSettings:    printed.ClientSettings["librdkafka"],
		ClientConfigFile:  printed.ClientConfigFile,
		CAFile:            printed.CAFile,
		TLSConfig:         tlsConfig,
		SchemaRegistryURL: printed.SchemaRegistryURL,
		Console:           printed.Console,
		Nodes:             printed.Nodes,
		process:           process,
		control:           printed.Control,
	}, nil
}

func trusting(caFile string) (*tls.Config, error) {
	if caFile == "" {
		return nil, nil
	}

	pem, err := os.ReadFile(caFile)
	if err != nil {
		return nil, err
	}

	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s has no certificate", caFile)
	}

	return &tls.Config{RootCAs: roots}, nil
}

// Kill kills a node with SIGKILL. The ids start at 1.
func (c *Cluster) Kill(node int) error {
	return c.do("kill", strconv.Itoa(node))
}

// Freeze freezes a node with SIGSTOP: its connections stay open, and get no answers.
func (c *Cluster) Freeze(node int) error {
	return c.do("freeze", strconv.Itoa(node))
}

// Shutdown shuts a node down cleanly, and waits until it has ended.
func (c *Cluster) Shutdown(node int) error {
	return c.do("shutdown", strconv.Itoa(node))
}

// Start starts a node that has ended or continues a frozen one, and waits until its replicas are in sync.
func (c *Cluster) Start(node int) error {
	return c.do("start", strconv.Itoa(node))
}

// Reset removes all records, groups, transactions, schemas and rules. All nodes then run, and the topics of [Topics]
// are empty. Close all clients first, because the topics get new ids.
func (c *Cluster) Reset() error {
	return c.do("reset")
}

// Stop ends all nodes, and deletes their data unless [Data] was given. It may be called again.
func (c *Cluster) Stop() {
	c.process.stop()
}

func (c *Cluster) do(action string, values ...string) error {
	_, err := c.ask(action, nil, values...)
	return err
}

// ask returns what the action has printed.
func (c *Cluster) ask(action string, options []string, values ...string) (string, error) {
	arguments := append([]string{action, "--control=" + c.control}, options...)
	arguments = append(arguments, "--")
	arguments = append(arguments, values...)
	return c.process.act(arguments)
}
