// A crowd of clients, each with its own address and connection. crowd.py runs it.
//
// It is in Go because Python needs more CPU for a handshake than the replica that it asks.
package main

import (
	"bufio"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"time"
)

type plan struct {
	Addresses []string `json:"addresses"`
	// One for each client.
	Requests  [][]byte `json:"requests"`
	Kind      string   `json:"kind"`
	HasTLS    bool     `json:"has_tls"`
	PatienceS float64  `json:"patience_s"`
	EveryS    float64  `json:"every_s"`
}

// The clients whose last request was answered, and all responses with 404.
var served, notFound atomic.Int64

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

// Real clients each have a processor. Ours share one, and would miss their own deadlines
// if they all tried at once. So no client connects while this process is late.
var yieldedAt atomic.Int64

func isLate() bool { return time.Now().UnixMilli()-yieldedAt.Load() > 20 }

func watchLateness() {
	for {
		time.Sleep(5 * time.Millisecond)
		yieldedAt.Store(time.Now().UnixMilli())
		runtime.Gosched() // Behind all clients that have work.
		yieldedAt.Store(math.MaxInt64)
	}
}

func (p *plan) connect(number, try int, until time.Time) (net.Conn, error) {
	own := &net.TCPAddr{IP: net.IPv4(127, 1, byte(number/250), byte(1+number%250))}
	dialer := net.Dialer{Deadline: until, LocalAddr: own}
	conn, err := dialer.Dial("tcp", p.Addresses[try%len(p.Addresses)])
	if err != nil || !p.HasTLS {
		return conn, err
	}
	// The servers are our own. Verifying them would only take CPU from them.
	settings := &tls.Config{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519}}
	if p.Kind == "grpc" {
		settings.NextProtos = []string{"h2"}
	}
	return tls.Client(conn, settings), nil
}

// talk uses one connection until it fails, and calls answered after each success.
func (p *plan) talk(conn net.Conn, request []byte, until time.Time, answered func()) error {
	reader := bufio.NewReader(conn)
	for {
		conn.SetDeadline(until)
		if _, err := conn.Write(request); err != nil {
			return err
		}
		if p.Kind == "grpc" {
			return followGRPC(conn, reader, answered)
		}
		response, err := http.ReadResponse(reader, nil)
		if err != nil {
			return err
		}
		if response.StatusCode == http.StatusNotFound {
			notFound.Add(1)
		} else if response.StatusCode != http.StatusOK {
			return errors.New(response.Status)
		}
		if p.Kind == "stream" {
			if _, err := response.Body.Read(make([]byte, 1)); err != nil {
				return err
			}
			conn.SetDeadline(time.Time{})
			answered()
		}
		if _, err := io.Copy(io.Discard, response.Body); err != nil || p.Kind == "stream" {
			return err
		}
		answered()
		time.Sleep(seconds(p.EveryS))
		if response.Close {
			return nil
		}
		until = time.Now().Add(seconds(p.PatienceS))
	}
}

// followGRPC reads frames of HTTP/2. Like Envoy, it waits for ever once it is connected.
// It acknowledges no response, so a replica ends the stream after a minute.
func followGRPC(conn net.Conn, reader *bufio.Reader, answered func()) error {
	const data, headers, reset, settings, ping, ack, endStream = 0, 1, 3, 4, 6, 1, 1
	conn.SetDeadline(time.Time{})
	for {
		head := make([]byte, 9)
		if _, err := io.ReadFull(reader, head); err != nil {
			return err
		}
		body := make([]byte, int(head[0])<<16|int(head[1])<<8|int(head[2]))
		if _, err := io.ReadFull(reader, body); err != nil {
			return err
		}
		switch kind, flags := head[3], head[4]; {
		case kind == data:
			answered()
		case kind == reset || kind == headers && flags&endStream != 0:
			return errors.New("the stream has ended")
		case kind == settings && flags&ack == 0:
			conn.Write([]byte{0, 0, 0, settings, ack, 0, 0, 0, 0})
		case kind == ping && flags&ack == 0:
			conn.Write(append([]byte{0, 0, 8, ping, ack, 0, 0, 0, 0}, body...))
		}
	}
}

func (p *plan) live(number int) {
	isServed := false
	answered := func() {
		if !isServed {
			served.Add(1)
		}
		isServed = true
	}
	time.Sleep(seconds(rand.Float64() * p.EveryS))
	for try := number; ; try++ {
		for isLate() {
			time.Sleep(seconds(rand.Float64()))
		}
		until := time.Now().Add(seconds(p.PatienceS))
		conn, err := p.connect(number, try, until)
		if err == nil {
			err = p.talk(conn, p.Requests[number], until, answered)
			conn.Close()
		}
		if err == nil {
			continue
		}
		if isServed {
			served.Add(-1)
		}
		isServed = false
		if p.Kind == "grpc" { // Envoy backs off from 0.5 s to 30 s, with full jitter.
			time.Sleep(seconds(rand.Float64() * min(30, math.Ldexp(0.5, try-number))))
		} else {
			time.Sleep(seconds(0.5 + rand.Float64()))
		}
	}
}

func main() {
	debug.SetGCPercent(800) // Each collection scans the stacks of all clients.
	var p plan
	input := bufio.NewReader(os.Stdin)
	line, _ := input.ReadBytes('\n')
	if err := json.Unmarshal(line, &p); err != nil {
		panic(err)
	}
	go watchLateness()
	for number := range p.Requests {
		go p.live(number)
	}
	// It answers each line with its counts, and ends with its input.
	fmt.Println("ready")
	for lines := bufio.NewScanner(input); lines.Scan(); {
		fmt.Println(served.Load(), notFound.Load())
	}
}
