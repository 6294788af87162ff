package main

import (
	"bytes"
	"fmt"
	"os"
)

// nats is the protocol of https://docs.nats.io/reference/reference-protocols/nats-protocol.
//
// Each room is a stream, so that their syncs can overlap. It drops duplicates by their ID, and
// republishes a message to the subscribers once that is stored.
type nats struct {
	url    string
	server *server
}

func (p paths) startNATS(dir string) *server {
	program, address := p.peers+"/nats-server", freeAddress().String()
	process := command(program, "--config", p.configs+"/nats.conf", "--log", dir+"/log")
	process.Env = append(os.Environ(), fmt.Sprintf("ADDRESS=%q", address), fmt.Sprintf("DATA=%q", dir))
	startAndDial(process, address)
	server := &server{name: "nats", version: moduleVersion(program), process: process}
	server.protocol = nats{"ws://" + address, server}
	return server
}

func (nats) logIn(string) string { return "comparison" }

// connect authenticates, and subscribes to the subject of the session's responses.
func (n nats) connect(s *session) {
	s.dial(n.url, nil, "")
	s.waitForText("INFO ")
	const options = `{"verbose":false,"headers":true,"no_responders":true,"auth_token":%q}`
	s.write(fmt.Sprintf("CONNECT "+options+"\r\nSUB _INBOX.%p 1\r\n", s.token, s))
}

func (n nats) createRoom(members []string) string {
	const stream = `{"name":%[1]q,"subjects":["in.%[1]s"],"storage":"file","allow_direct":true,` +
		`"republish":{"src":"in.%[1]s","dest":"out.%[1]s"}}`
	room := "room-" + members[0]
	config := fmt.Sprintf(stream, room)
	s := &session{server: n.server, token: n.logIn("")}
	n.connect(s)
	defer s.close()
	s.write(fmt.Sprintf("PUB $JS.API.STREAM.CREATE.%s _INBOX.%p %d\r\n%s\r\n", room, s, len(config), config))
	s.waitForText(`"did_create":true`)
	return room
}

// join also requests the room's last message, whose sequence number shows what a client has missed.
func (n nats) join(s *session) {
	n.connect(s)
	s.write(fmt.Sprintf("SUB out.%[1]s 2\r\nPUB $JS.API.DIRECT.GET.%[1]s.in.%[1]s _INBOX.%[2]p 0\r\n\r\n", s.room, s))
	s.waitForText("NATS/1.0 404")
}

func (nats) publish(s *session) string {
	header := fmt.Sprintf("NATS/1.0\r\nNats-Msg-Id: m%d\r\n\r\n", s.sent)
	return fmt.Sprintf("HPUB in.%s _INBOX.%p %d %d\r\n%s%s\r\n", s.room, s, len(header), len(header)+len(body), header, body)
}

func (nats) classify(s *session, line []byte) event {
	startsWith := func(text string) bool { return bytes.HasPrefix(line, []byte(text)) }
	switch {
	case startsWith("HMSG out."):
		return delivered
	case startsWith("-ERR"), startsWith("NATS/1.0 503"), contains(line, `"error"`), contains(line, `"duplicate":`):
		return rejected
	case startsWith(`{"stream"`):
		return acked
	case startsWith("PING"):
		s.write("PONG\r\n")
	}
	return other
}
