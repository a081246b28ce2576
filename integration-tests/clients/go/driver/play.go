// Package driver is shared by the drivers of all libraries. It has the arguments that they are called with, and the
// events that they print. Both are described in integration-tests/README.md.
package driver

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
)

// Play contains the arguments of a scenario.
type Play struct {
	// Bootstrap is the address of the broker: host:port.
	Bootstrap string
	// Topic is the topic to use.
	Topic string
	// Group is the group to join.
	Group string

	parameters map[string]string
}

// Main plays the scenario that the program was called with.
func Main(scenarios map[string]func(*Play) error) {
	if len(os.Args) < 5 {
		Fail(fmt.Errorf("arguments: SCENARIO BOOTSTRAP TOPIC GROUP [NAME=VALUE...]"))
	}
	play := &Play{Bootstrap: os.Args[2], Topic: os.Args[3], Group: os.Args[4], parameters: map[string]string{}}
	for _, argument := range os.Args[5:] {
		name, value, isParameter := strings.Cut(argument, "=")
		if !isParameter {
			Fail(fmt.Errorf("not NAME=VALUE: %s", argument))
		}
		play.parameters[name] = value
	}
	scenario, known := scenarios[os.Args[1]]
	if !known {
		Fail(fmt.Errorf("unknown scenario %s", os.Args[1]))
	}
	if err := scenario(play); err != nil {
		Fail(err)
	}
}

// Parameter returns the value of a parameter, and whether it was given.
func (play *Play) Parameter(name string) (string, bool) {
	value, given := play.parameters[name]
	return value, given
}

// Text returns the value of a parameter, or ends the program if it is missing.
func (play *Play) Text(name string) string {
	value, given := play.parameters[name]
	if !given {
		Fail(fmt.Errorf("parameter %s is missing", name))
	}
	return value
}

// Number returns the value of a numeric parameter, or ends the program if it is missing or malformed.
func (play *Play) Number(name string) int {
	number, err := strconv.Atoi(play.Text(name))
	if err != nil {
		Fail(fmt.Errorf("parameter %s is not a number: %w", name, err))
	}
	return number
}

// Fail prints the error and ends the program.
func Fail(err error) {
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

// ToldToEnd returns a channel that is closed when standard input ends. The program should then finish its work and
// exit.
func ToldToEnd() <-chan struct{} {
	told := make(chan struct{})
	go func() {
		// An error is treated like the end of the input.
		_, _ = io.Copy(io.Discard, os.Stdin)
		close(told)
	}()
	return told
}

// SendAsTold reads lines of the form VALUE PARTITION... until standard input ends, and calls send for each partition.
func SendAsTold(send func(value string, partition int32)) error {
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		value, partitions, _ := strings.Cut(lines.Text(), " ")
		for _, word := range strings.Fields(partitions) {
			partition, err := strconv.ParseInt(word, 10, 32)
			if err != nil {
				return err
			}
			send(value, int32(partition))
		}
	}
	return lines.Err()
}
