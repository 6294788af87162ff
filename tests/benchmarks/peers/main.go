// Command compare runs the same loads against the control, Hearth, NATS JetStream and Centrifugo,
// and prints every round's figures as JSON: `compare HEARTH PEER_DIRECTORY CONFIG_DIRECTORY`.
//
// Each load gets a new server process on CPU 0. Any rejected, missing or repeated message ends the run.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"slices"
	"sync"
	"time"
)

const (
	rounds   = 3
	warmUp   = 500 * time.Millisecond
	duration = 4 * time.Second
	// The CPU time includes the work that a server defers by up to this long.
	coolDown = time.Second
	// With more receivers than this, each user has several sessions.
	membersMax = 500
	// The size of the rooms whose sessions are idle.
	idleMembers = 50
	// Memory is compared with that after the first sessions, which also cause one-time allocations.
	firstSessions = 1_000
	allSessions   = 5_000
	dialsMax      = 512
)

type figures map[string]float64

var loads = []struct {
	name string
	run  func(*server) figures
}{
	{"acks-1", func(s *server) figures { return acks(s, 1) }},
	{"acks-64", func(s *server) figures { return acks(s, 64) }},
	{"fanout-10", func(s *server) figures { return fanOut(s, 10, 1) }},
	{"fanout-1000", func(s *server) figures { return fanOut(s, 1_000, 1) }},
	{"bursts-1000", func(s *server) figures { return fanOut(s, 1_000, 16) }},
	{"sessions", sessions},
}

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: compare HEARTH PEER_DIRECTORY CONFIG_DIRECTORY")
	}
	paths := paths{hearth: os.Args[1], peers: os.Args[2], configs: os.Args[3]}
	starters := []func(string) *server{paths.startControl, paths.startHearth, paths.startNATS, paths.startCentrifugo}
	var rows []map[string]any
	for range rounds {
		for _, load := range loads {
			for _, start := range starters {
				dir := must(os.MkdirTemp("", "compare-"))
				server := start(dir)
				result := load.run(server)
				server.stop()
				check(os.RemoveAll(dir))
				log.Printf("%s, %s: %.0f per second", load.name, server.name, result["per_s"])
				rows = append(rows, map[string]any{
					"load": load.name, "server": server.name, "version": server.version, "figures": result,
				})
			}
		}
	}
	check(json.NewEncoder(os.Stdout).Encode(rows))
}

// acks gives each sender its own room, and keeps one message of each in flight.
func acks(server *server, senders int) figures {
	operations := make([]func(), senders)
	for n := range operations {
		members := users(n, 1)
		sender := server.open(server.logIn(members[0]), server.createRoom(members))
		operations[n] = func() {
			sender.send()
			sender.waitFor(acked)
		}
	}
	return closedLoop(server, operations, 1)
}

// fanOut sends a burst of messages whenever the previous one is acknowledged and every receiver has it.
func fanOut(server *server, receivers, burst int) figures {
	members := users(0, min(receivers+1, membersMax))
	room := server.createRoom(members)
	if server.broadcastRoom != "" {
		room = server.broadcastRoom
	}
	sender := server.open(server.logIn(members[0]), room)
	deliveries, counts := make(chan int, receivers*burst), make([]int, receivers)
	for n := range receivers {
		receiver := server.open(server.logIn(members[(n+1)%len(members)]), room)
		go receiver.listen(func() { deliveries <- n })
	}
	operation := func() {
		timer := time.AfterFunc(timeout, func() { log.Fatalf("%s lost a message", server.name) })
		defer timer.Stop()
		for range burst {
			sender.send()
		}
		for range burst {
			sender.waitFor(acked)
		}
		for range receivers * burst {
			receiver := <-deliveries
			if counts[receiver]++; counts[receiver] > sender.sent {
				log.Fatalf("%s repeated a message", server.name)
			}
		}
	}
	return closedLoop(server, []func(){operation}, receivers*burst)
}

// closedLoop repeats the operations concurrently. Each counts as `units` acks or deliveries.
func closedLoop(server *server, operations []func(), units int) figures {
	repeat := func(period time.Duration) []time.Duration {
		end := time.Now().Add(period)
		times := make([][]time.Duration, len(operations))
		concurrently(len(operations), len(operations), func(n int) {
			for started := time.Now(); started.Before(end); started = time.Now() {
				operations[n]()
				times[n] = append(times[n], time.Since(started))
			}
		})
		return slices.Concat(times...)
	}
	repeat(warmUp)
	time.Sleep(coolDown)
	meter := startMeter(server)
	times := repeat(duration)
	result := meter.stop(len(times) * units)
	slices.Sort(times)
	result["p50_ms"] = times[len(times)/2].Seconds() * 1e3
	result["p99_ms"] = times[len(times)*99/100].Seconds() * 1e3
	return result
}

// sessions measures the memory of idle sessions, each of its own user. It then closes them all, and
// measures the time until each is authenticated, subscribed and caught up again.
func sessions(server *server) figures {
	tokens, rooms := make([]string, allSessions), make([]string, allSessions/idleMembers)
	for n := range rooms {
		members := users(n*idleMembers, idleMembers)
		rooms[n] = server.createRoom(members)
		for m, member := range members {
			tokens[n*idleMembers+m] = server.logIn(member)
		}
	}
	all := make([]*session, allSessions)
	var firstKiB float64
	for n := range all {
		if n == firstSessions {
			firstKiB = server.settledKiB()
		}
		all[n] = server.open(tokens[n], rooms[n/idleMembers])
		go all[n].listen(func() {})
	}
	allKiB := server.settledKiB()

	meter := startMeter(server)
	for _, session := range all {
		session.close()
	}
	concurrently(len(all), dialsMax, func(n int) { go all[n].reopen().listen(func() {}) })
	result := meter.stop(allSessions)
	result["session_kib"] = (allKiB - firstKiB) / (allSessions - firstSessions)
	result["total_mib"] = allKiB / 1024
	return result
}

func users(first, count int) []string {
	names := make([]string, count)
	for n := range names {
		names[n] = fmt.Sprint("user-", first+n)
	}
	return names
}

// concurrently calls `work` for 0 to `count`, at most `limit` at once, and waits for all.
func concurrently(count, limit int, work func(int)) {
	var group sync.WaitGroup
	permits := make(chan struct{}, limit)
	for n := range count {
		permits <- struct{}{}
		group.Go(func() {
			work(n)
			<-permits
		})
	}
	group.Wait()
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
