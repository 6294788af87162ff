package main

import (
	"encoding/json"
	"fmt"
	"strconv"

	"github.com/golang-jwt/jwt/v5"
)

// centrifugo is the JSON protocol of https://centrifugal.dev/docs/transports/client_protocol.
type centrifugo struct{ url string }

func (p paths) startCentrifugo(string) *server {
	program, address := p.peers+"/centrifugo", freeAddress()
	process := command(program, "--config", p.configs+"/centrifugo.toml", "--http_server.port", strconv.Itoa(address.Port))
	startAndDial(process, address.String())
	protocol := centrifugo{fmt.Sprintf("ws://%s/connection/websocket", address)}
	return &server{protocol: protocol, name: "centrifugo", version: moduleVersion(program), process: process}
}

func (centrifugo) logIn(user string) string {
	return must(jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{"sub": user}).SignedString([]byte("comparison")))
}

func (centrifugo) createRoom(members []string) string { return "room-" + members[0] }

// join sends both commands in one frame, as the SDKs do.
func (c centrifugo) join(s *session) {
	s.dial(c.url, nil, "\n")
	connect := fmt.Sprintf(`{"id":1,"connect":{"token":%q}}`, s.token)
	subscribe := fmt.Sprintf(`{"id":2,"subscribe":{"channel":%q,"recover":%t,"epoch":%q}}`, s.room, s.position != "", s.position)
	s.write(connect + "\n" + subscribe)
	var reply struct{ Subscribe struct{ Epoch string } }
	check(json.Unmarshal(s.waitForText(`"subscribe":`), &reply))
	s.position = reply.Subscribe.Epoch
}

func (centrifugo) publish(s *session) string {
	return fmt.Sprintf(`{"id":%d,"publish":{"channel":"%s","data":{"body":"%s"}}}`, s.sent+2, s.room, body)
}

func (centrifugo) classify(s *session, line []byte) event {
	switch {
	case contains(line, `"pub":`):
		return delivered
	case contains(line, `"publish":`):
		return acked
	case contains(line, `"error":`):
		return rejected
	case string(line) == "{}\n":
		s.write("{}")
	}
	return other
}
