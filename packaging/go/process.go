package dohle

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
)

// bytesKept is enough for the reason of a failed start, with the ends of the logs of all nodes.
const bytesKept = 100_000

// process is a running `dohle dev`. It ends by itself with this process, but not with the thread that has started it.
type process struct {
	binary  string
	command *exec.Cmd
	ended   chan struct{}
}

// Binary returns the path of the binary, which also has Kafka's tools. Its error says how to get one.
func Binary() (string, error) {
	name := os.Getenv("DOHLE_BIN")
	if name == "" {
		name = "dohle"
	}

	path, err := exec.LookPath(name)
	if err != nil {
		return "", fmt.Errorf("the binary of Dohle is missing: %w. Install its Debian package or unpack its tarball, "+
			"which `make package` builds in a clone of Dohle. Then put dohle on the PATH, or set DOHLE_BIN to its path", err)
	}

	return path, nil
}

// startProcess returns once the cluster is ready, with the line of --json.
func startProcess(options []string) (*process, []byte, error) {
	binary, err := Binary()
	if err != nil {
		return nil, nil, err
	}

	var messages forwarder
	command := exec.Command(binary, append([]string{"dev", "--json"}, options...)...)
	command.Stderr = &messages
	output, err := command.StdoutPipe()
	if err != nil {
		return nil, nil, err
	}
	if err := command.Start(); err != nil {
		return nil, nil, err
	}

	line, err := bufio.NewReader(output).ReadBytes('\n')
	if err != nil {
		status := command.Wait()
		return nil, nil, failure(messages.last, status)
	}

	started := &process{binary: binary, command: command, ended: make(chan struct{})}
	go func() {
		// If it has failed, its messages have the reason.
		_ = command.Wait()
		close(started.ended)
	}()

	return started, line, nil
}

// act runs an action of `dohle dev`, and returns what that has printed.
func (p *process) act(arguments []string) (string, error) {
	select {
	case <-p.ended:
		// Its port may belong to another cluster by now.
		return "", errors.New("the cluster has stopped")
	default:
	}

	var reason bytes.Buffer
	command := exec.Command(p.binary, append([]string{"dev"}, arguments...)...)
	command.Stderr = &reason
	output, err := command.Output()
	if err != nil {
		return "", failure(reason.Bytes(), err)
	}

	return strings.TrimSpace(string(output)), nil
}

func (p *process) stop() {
	// The signal fails only if the process has ended already.
	_ = p.command.Process.Signal(syscall.SIGTERM)
	<-p.ended
}

func failure(messages []byte, status error) error {
	if reason := bytes.TrimSpace(messages); len(reason) > 0 {
		return errors.New(string(reason))
	}

	return fmt.Errorf("dohle dev has ended without a message: %v", status)
}

// forwarder passes messages on to standard error, and keeps their end.
type forwarder struct {
	last []byte
}

func (f *forwarder) Write(text []byte) (int, error) {
	f.last = append(f.last, text...)
	f.last = f.last[max(0, len(f.last)-bytesKept):]

	// A test may have closed the stream with which it has captured the output.
	_, _ = os.Stderr.Write(text)
	return len(text), nil
}
