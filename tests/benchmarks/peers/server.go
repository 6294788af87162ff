package main

import (
	"bufio"
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// paths locates the programs and their configuration files.
type paths struct{ hearth, peers, configs string }

// protocol is the part of a client that differs between the servers.
type protocol interface {
	// logIn returns a user's token. It is not part of any measurement.
	logIn(user string) string
	createRoom(members []string) string
	// join connects, authenticates, subscribes and catches up, from `session.position` if it is set.
	join(*session)
	// publish returns the frame of the session's next message.
	publish(*session) string
	// classify interprets a line from the server, and answers pings.
	classify(session *session, line []byte) event
}

// server is a running server process and its client protocol.
type server struct {
	protocol
	name, version string
	// The room in which the control sends to everyone. Empty for the other servers.
	broadcastRoom string
	process       *exec.Cmd
	sessions      sync.Map
}

// command prepares a program that runs on CPU 0 and ends with this one.
func command(program string, args ...string) *exec.Cmd {
	process := exec.Command("taskset", append([]string{"-c", "0", program}, args...)...)
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	process.Stderr = os.Stderr
	return process
}

// startAndRead starts a process, and decodes the line of JSON that it prints when it is ready.
func startAndRead(process *exec.Cmd, ready any) {
	// The control exits when its input closes.
	must(process.StdinPipe())
	output := must(process.StdoutPipe())
	check(process.Start())
	check(json.Unmarshal(must(bufio.NewReader(output).ReadBytes('\n')), ready))
}

// startAndDial starts a process, and waits until it listens.
func startAndDial(process *exec.Cmd, address string) {
	check(process.Start())
	poll(address, func() bool {
		connection, err := net.Dial("tcp", address)
		return err == nil && connection.Close() == nil
	})
}

func poll(what string, isDone func() bool) {
	for end := time.Now().Add(timeout); !isDone(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			log.Fatal("timed out waiting for ", what)
		}
	}
}

func freeAddress() *net.TCPAddr {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	return listener.Addr().(*net.TCPAddr)
}

func moduleVersion(program string) string {
	return strings.TrimPrefix(must(buildinfo.ReadFile(program)).Main.Version, "v")
}

func (s *server) stop() {
	for open := range s.sessions.Range {
		open.(*session).close()
	}
	check(s.process.Process.Kill())
	_ = s.process.Wait() // Reports the signal.
}

// proc returns the fields of one of the process's files in /proc.
func (s *server) proc(file string) []string {
	return strings.Fields(string(must(os.ReadFile(fmt.Sprintf("/proc/%d/%s", s.process.Process.Pid, file)))))
}

// settledKiB returns the resident memory, after a pause in which the server can release buffers.
func (s *server) settledKiB() float64 {
	time.Sleep(2 * time.Second)
	return float64(must(strconv.Atoi(s.proc("statm")[1]))*os.Getpagesize()) / 1024
}

// cpuSeconds adds utime and stime of proc_pid_stat(5), which count hundredths of a second.
func (s *server) cpuSeconds() float64 {
	stat := s.proc("stat")
	return float64(must(strconv.Atoi(stat[13]))+must(strconv.Atoi(stat[14]))) / 100
}

func ownCPUSeconds() float64 {
	var usage syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e9
}

// meter measures the elapsed time and the CPU time of the server and of this program.
type meter struct {
	server            *server
	started           time.Time
	serverCPU, ownCPU float64
}

func startMeter(server *server) meter {
	return meter{server, time.Now(), server.cpuSeconds(), ownCPUSeconds()}
}

func (m meter) stop(count int) figures {
	seconds := time.Since(m.started).Seconds()
	time.Sleep(coolDown)
	return figures{
		"seconds":       seconds,
		"per_s":         float64(count) / seconds,
		"cpu_us":        (m.server.cpuSeconds() - m.serverCPU) * 1e6 / float64(count),
		"generator_cpu": (ownCPUSeconds() - m.ownCPU) / seconds,
	}
}
