package dohle

import (
	"strconv"
	"strings"
)

// Option describes a cluster. Without any, it has one node on a free port. The binary checks the options at the start.
type Option func(*settings)

type settings struct {
	arguments []string
	port      int
}

// Nodes sets the number of nodes, from 1 to 9. The default is that of [Data], or 1.
func Nodes(count int) Option {
	return with("--nodes=" + strconv.Itoa(count))
}

// Topics adds topics, each as NAME[:PARTITIONS[:REPLICAS]][:KEY=VALUE]..., such as orders:3.
func Topics(topics ...string) Option {
	return withEach("--topic=", topics...)
}

// Overrides adds broker properties, each as NAME=VALUE.
func Overrides(properties ...string) Option {
	return withEach("--override=", properties...)
}

// Users adds users, each as NAME:PASSWORD. Clients must then log in by PLAIN or SCRAM.
func Users(users ...string) Option {
	return withEach("--user=", users...)
}

// TLS makes the brokers use TLS, with a CA of their own.
func TLS() Option {
	return with("--tls")
}

// Failures puts a proxy in front of the brokers, which each [Rule] needs.
func Failures() Option {
	return with("--failures")
}

// Advertise sets the addresses that the brokers give to clients: one HOST for all nodes, or HOST:PORT for each.
func Advertise(addresses ...string) Option {
	return with("--advertise=" + strings.Join(addresses, ","))
}

// Listen sets the IP address on which the brokers listen. The default is loopback.
func Listen(ip string) Option {
	return with("--listen=" + ip)
}

// Port sets the port of node 1. The others take the next ones. The default 0 means free ports.
func Port(first int) Option {
	return func(s *settings) { s.port = first }
}

// Data keeps the data in a folder, and continues with what the folder has.
func Data(folder string) Option {
	return with("--data=" + folder)
}

// Verbose prints the logs of the nodes to standard error.
func Verbose() Option {
	return with("--verbose")
}

func with(argument string) Option {
	return func(s *settings) { s.arguments = append(s.arguments, argument) }
}

func withEach(prefix string, values ...string) Option {
	return func(s *settings) {
		for _, value := range values {
			s.arguments = append(s.arguments, prefix+value)
		}
	}
}

func argumentsOf(options []Option) []string {
	var s settings
	for _, option := range options {
		option(&s)
	}

	return append(s.arguments, "--port="+strconv.Itoa(s.port))
}
