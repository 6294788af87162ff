package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"strings"
)

const membersPerRequest = 100

// hearth is the protocol of docs/reference/protocol.md.
type hearth struct{ url string }

// control has Hearth's frames, but no users or rooms.
type control struct{ hearth }

func (p paths) startHearth(dir string) *server {
	process := command(p.hearth, "up", "--json", "--no-services", "--data", dir, "--world", p.configs+"/hearth.toml")
	process.Env = append(os.Environ(), "HEARTH_LOG=error", "HEARTH_WITNESS_DIR="+dir)
	var ready struct{ Regions []struct{ Edge string } }
	startAndRead(process, &ready)
	return &server{protocol: hearth{ready.Regions[0].Edge}, name: "hearth", process: process}
}

func (p paths) startControl(dir string) *server {
	process := command(p.hearth, "bench", "bare-server", "--dir", dir)
	var ready struct{ URL string }
	startAndRead(process, &ready)
	return &server{protocol: control{hearth{ready.URL}}, name: "control", broadcastRoom: "everybody", process: process}
}

// request sends a JSON request, and returns the body of its successful response.
func (h hearth) request(method, path, token string, body map[string]any) []byte {
	var content io.Reader
	if body != nil {
		content = bytes.NewReader(must(json.Marshal(body)))
	}
	request := must(http.NewRequest(method, h.url+path, content))
	request.Header.Set("Content-Type", "application/json")
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response := must(http.DefaultClient.Do(request))
	defer response.Body.Close()
	text := must(io.ReadAll(response.Body))
	if response.StatusCode >= 300 {
		log.Fatalf("%s %s: %s", method, path, text)
	}
	return text
}

func (h hearth) logIn(user string) string {
	var issued struct{ Token string }
	check(json.Unmarshal(h.request("POST", "/v1/dev/token", "", map[string]any{"user": user}), &issued))
	return issued.Token
}

func (h hearth) createRoom(members []string) string {
	owner := h.logIn(members[0])
	var group struct {
		ID string `json:"conversation_id"`
	}
	request := map[string]any{"name": "room", "members": []string{}}
	check(json.Unmarshal(h.request("POST", "/v1/groups", owner, request), &group))
	for added := range slices.Chunk(members[1:], membersPerRequest) {
		h.request("POST", "/v1/groups/"+group.ID+"/members", owner, map[string]any{"add": added})
	}
	for _, member := range members {
		token := h.logIn(member)
		poll("an inbox", func() bool { return contains(h.request("GET", "/v1/inbox", token, nil), group.ID) })
	}
	return group.ID
}

// catchUp connects, and sends the session's first frame.
func (h hearth) catchUp(s *session) {
	url := strings.Replace(h.url, "http", "ws", 1) + "/v1/stream"
	s.dial(url, http.Header{"Authorization": {"Bearer " + s.token}}, "\n")
	var hello struct{ Payload struct{ Resume string } }
	check(json.Unmarshal(s.waitForText(`"type":"hello"`), &hello))
	if s.position == "" {
		s.write(fmt.Sprintf(`{"type":"sync","id":"1","payload":{"after":{%q:0}}}`, s.room))
	} else {
		s.write(fmt.Sprintf(`{"type":"resume","id":"1","payload":{"ticket":%q,"after":{%q:0}}}`, s.position, s.room))
	}
	s.position = hello.Payload.Resume
}

func (h hearth) join(s *session) {
	h.catchUp(s)
	s.waitForText(`"type":"sync.done"`)
}

func (hearth) publish(s *session) string {
	const frame = `{"type":"message.send","conversation_id":"%s","client_msg_id":"m%d","payload":{"body":"%s"}}`
	return fmt.Sprintf(frame, s.room, s.sent, body)
}

func (hearth) classify(_ *session, line []byte) event {
	switch {
	case contains(line, `"type":"message.new"`):
		return delivered
	case contains(line, `"type":"error"`), contains(line, `"duplicate":true`):
		return rejected
	case contains(line, `"type":"message.ack"`):
		return acked
	}
	return other
}

func (control) logIn(string) string { return "none" }

func (control) createRoom([]string) string { return "room" }

func (c control) join(s *session) {
	c.catchUp(s)
	s.waitFor(acked)
}
