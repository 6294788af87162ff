package main

import (
	"bufio"
	"bytes"
	"io"
	"log"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"
)

const timeout = time.Minute

var body = strings.Repeat("0123456789abcdef", 16)

type event int

const (
	other event = iota
	acked
	delivered
	rejected
)

// session is one WebSocket of a member of one room. It reads the server's frames as lines, which it
// only searches, because decoding them would saturate the load generator.
type session struct {
	server      *server
	token, room string
	// The protocol's means of resuming this session.
	position string
	sent     int
	socket   *websocket.Conn
	lines    *bufio.Reader
	isClosed atomic.Bool
}

func (s *server) open(token, room string) *session {
	return (&session{server: s, token: token, room: room}).reopen()
}

// reopen returns a new session that continues where this one stopped.
func (s *session) reopen() *session {
	next := &session{server: s.server, token: s.token, room: s.room, position: s.position}
	s.server.join(next)
	s.server.sessions.Store(next, nil)
	return next
}

// dial connects, and waits if the server asks for that. `frameEnd` is added to each frame, for the
// protocols in which the end of a frame also ends a line.
func (s *session) dial(url string, header http.Header, frameEnd string) {
	socket, response, err := websocket.DefaultDialer.Dial(url, header)
	for err != nil && response != nil && response.StatusCode == http.StatusServiceUnavailable {
		time.Sleep(time.Duration(must(strconv.Atoi(response.Header.Get("Retry-After")))) * time.Second)
		socket, response, err = websocket.DefaultDialer.Dial(url, header)
	}
	s.socket = must(socket, err)
	s.lines = bufio.NewReader(&frames{socket: socket, end: frameEnd})
}

func (s *session) write(frame string) {
	if err := s.socket.WriteMessage(websocket.TextMessage, []byte(frame)); !s.isClosed.Load() {
		check(err)
	}
}

func (s *session) send() {
	s.sent++
	s.write(s.server.publish(s))
}

// next returns the next line, which is valid until the following call, or nil after `close`.
func (s *session) next() ([]byte, event) {
	line, err := s.lines.ReadSlice('\n')
	if s.isClosed.Load() {
		return nil, other
	}
	check(err)
	event := s.server.classify(s, line)
	if event == rejected {
		log.Fatalf("%s: %s", s.server.name, line)
	}
	return line, event
}

// find returns the next line that matches.
func (s *session) find(matches func([]byte, event) bool) []byte {
	check(s.socket.SetReadDeadline(time.Now().Add(timeout)))
	for {
		if line, event := s.next(); matches(line, event) {
			return line
		}
	}
}

func (s *session) waitFor(wanted event) {
	s.find(func(_ []byte, event event) bool { return event == wanted })
}

func (s *session) waitForText(text string) []byte {
	return s.find(func(line []byte, _ event) bool { return contains(line, text) })
}

// listen reports deliveries until the session is closed.
func (s *session) listen(onDelivery func()) {
	_ = s.socket.SetReadDeadline(time.Time{}) // Fails only if the session is closed.
	for line, event := s.next(); line != nil; line, event = s.next() {
		if event == delivered {
			onDelivery()
		}
	}
}

// close drops the connection without a closing handshake.
func (s *session) close() {
	if !s.isClosed.Swap(true) {
		check(s.socket.Close())
	}
}

func contains(line []byte, text string) bool {
	return bytes.Contains(line, []byte(text))
}

// frames concatenates the frames of a WebSocket.
type frames struct {
	socket *websocket.Conn
	end    string
	buffer bytes.Buffer
}

func (f *frames) Read(into []byte) (int, error) {
	if f.buffer.Len() == 0 {
		_, frame, err := f.socket.NextReader()
		if err != nil {
			return 0, err
		}
		if _, err := io.Copy(&f.buffer, frame); err != nil {
			return 0, err
		}
		f.buffer.WriteString(f.end)
	}
	return f.buffer.Read(into)
}
