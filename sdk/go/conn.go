package courant

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"example.com/courant/internal/wire"
)

// A reply is one response to a request. PUBLISH and SETTLE can receive several, each of which
// covers count messages from index on. A count of 0 covers the whole request.
type reply struct {
	index, count int
	confirm      Confirm
	body         []byte
	// err is an *Error, or a *ConnectionError if the connection ended first.
	err error
}

type (
	// An encoder appends a frame with the given request number.
	encoder func(b []byte, req uint32) []byte
	// A waiter receives replies until it returns true.
	waiter func(reply) (done bool)
	// A receiver gets the frames that no waiter expects, and owns their bodies.
	receiver func(c *conn, frame byte, body []byte) error
)

// A conn is one connection. Callers append frames to a buffer, which one goroutine writes. Another
// goroutine reads, and calls the waiters and the receiver, which must not block.
type conn struct {
	socket   net.Conn
	address  string
	settings *settings
	receive  receiver
	wake     chan struct{}
	// done is closed after all waiters have been told that the connection ended.
	done chan struct{}
	// features lists the broker's optional features, and is set by the login.
	features []string
	// blocked means that the broker has announced a memory or disk alarm.
	blocked atomic.Bool
	// silentTicks counts the ticks of watch since the node was last heard from.
	silentTicks atomic.Int32

	mu      sync.Mutex
	out     []byte
	waiters map[uint32]waiter
	lastReq uint32
	err     *ConnectionError
	// If acks is not 0, the last frame in out starts at ackStart and has that many acks.
	acks, ackStart int
}

func newConn(socket net.Conn, address string, s *settings, receive receiver) *conn {
	c := &conn{
		socket: socket, address: address, settings: s, receive: receive,
		wake: make(chan struct{}, 1), done: make(chan struct{}), waiters: map[uint32]waiter{},
	}
	go c.writeLoop()
	go func() {
		c.close(c.readLoop())
		c.mu.Lock()
		waiters := c.waiters
		c.waiters = nil
		c.mu.Unlock()
		for _, wait := range waiters {
			wait(reply{err: c.err})
		}
		close(c.done)
	}()
	return c
}

func notify(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// send queues a frame. It returns false, and never calls wait, if the connection has ended.
func (c *conn) send(encode encoder, wait waiter) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return false
	}
	var req uint32
	if wait != nil {
		c.lastReq = max(c.lastReq+1, 1)
		req = c.lastReq
		c.waiters[req] = wait
	}
	c.out, c.acks = encode(c.out, req), 0
	notify(c.wake)
	return true
}

// settle queues a verdict, unless the connection has ended. Consecutive acks share a frame.
func (c *conn) settle(v wire.Verdict, handle wire.Handle) (queued bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.err != nil:
	case v.Action == wire.Ack && c.acks > 0 && c.acks < wire.BatchMax:
		c.out = wire.End(append(c.out, handle[:]...), c.ackStart)
		c.acks++
	default:
		c.acks, c.ackStart = 0, len(c.out)
		if v.Action == wire.Ack {
			c.acks = 1
		}
		c.out = wire.AppendSettle(c.out, 0, v, handle)
		notify(c.wake)
	}
	return c.err == nil
}

// call sends a request and returns the body of its OK. An error matches ErrOutcomeUnknown if the
// request may have reached the broker and received no reply.
func (c *conn) call(ctx context.Context, encode encoder) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	replies, start := make(chan reply, 1), time.Now()
	if !c.send(encode, func(r reply) bool { replies <- r; return true }) {
		return nil, c.err
	}
	select {
	case r := <-replies:
		if isLost(r.err) {
			return nil, fmt.Errorf("%w: %w", ErrOutcomeUnknown, r.err)
		}
		return r.body, r.err
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %w", ErrOutcomeUnknown, waitError(ctx, start))
	}
}

func isLost(err error) bool {
	if err == nil {
		return false
	}
	var lost *ConnectionError
	return errors.As(err, &lost)
}

// quit closes the connection cleanly, so that unacked messages do not count as failed attempts.
func (c *conn) quit() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	_, _ = c.call(ctx, wire.AppendQuit)
	c.close(ErrClosed)
}

func (c *conn) close(cause error) {
	c.mu.Lock()
	if c.err == nil {
		c.err = &ConnectionError{Address: c.address, Err: cause}
	}
	c.mu.Unlock()
	_ = c.socket.Close()
}

func (c *conn) writeLoop() {
	const pieceMax, bufferMax = 256 << 10, 4 << 20
	var spare []byte
	for {
		select {
		case <-c.wake:
		case <-c.done:
			return
		}
		c.mu.Lock()
		batch := c.out
		c.out, c.acks = spare[:0], 0
		c.mu.Unlock()
		// Each piece gets its own deadline, so a large message can cross a slow link.
		for piece := range slices.Chunk(batch, pieceMax) {
			_ = c.socket.SetWriteDeadline(time.Now().Add(c.settings.writeTimeout))
			if _, err := c.socket.Write(piece); err != nil {
				c.failWrite(err)
				return
			}
		}
		if spare = batch; cap(spare) > bufferMax {
			spare = nil
		}
	}
}

// failWrite gives the reader a moment first, because the broker may have sent its reason.
func (c *conn) failWrite(err error) {
	select {
	case <-c.done:
	case <-time.After(100 * time.Millisecond):
		c.close(err)
	}
}

// Read reads from the socket, and pings a broker that has been silent for half the read timeout.
func (c *conn) Read(p []byte) (int, error) {
	for pinged := false; ; pinged = true {
		_ = c.socket.SetReadDeadline(time.Now().Add(c.settings.readTimeout / 2))
		n, err := c.socket.Read(p)
		switch {
		case n > 0:
			c.silentTicks.Store(0)
			return n, nil
		case errors.Is(err, io.EOF):
			return 0, errors.New("the other end closed it")
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return 0, err
		case pinged:
			return 0, fmt.Errorf("the broker was silent for %v", c.settings.readTimeout)
		}
		c.send(wire.AppendPing, func(reply) bool { return true })
	}
}

func (c *conn) readLoop() error {
	in := bufio.NewReaderSize(c, 64<<10)
	for {
		head, err := in.Peek(wire.HeadSize)
		if err != nil {
			return err
		}
		frame, size := head[0], binary.BigEndian.Uint32(head[1:])
		if size > wire.ServerFrameMax {
			line, _ := in.ReadSlice('\n')
			return parseTextError(string(line))
		}
		_, _ = in.Discard(wire.HeadSize)
		body := make([]byte, size)
		if _, err := io.ReadFull(in, body); err != nil {
			return err
		}
		if err := c.dispatch(frame, body); err != nil {
			return err
		}
	}
}

// parseTextError decodes the line that a broker at its connection limit sends to every client.
func parseTextError(line string) error {
	if words := strings.SplitN(strings.TrimSpace(line), " ", 4); len(words) == 4 {
		if number, err := strconv.Atoi(words[1]); err == nil && words[0] == "ERR" {
			retry := RetryLater
			if words[2] == "tls-required" {
				retry = RetryChanged
			}
			return &Error{number, words[2], retry, words[3]}
		}
	}
	return errors.New("the response is not in Courant's binary protocol: " +
		"use the native port, which is 7530 by default")
}

func (c *conn) dispatch(frame byte, body []byte) error {
	switch frame {
	case wire.FrameOK:
		ok, err := wire.ParseOK(body)
		if err == nil {
			c.deliver(ok.Req, reply{body: ok.Rest})
		}
		return err
	case wire.FrameConfirm:
		return wire.ParseConfirms(body, func(e wire.Confirm) {
			confirm := Confirm{MessageID{e.Shard, e.Number}, Level(e.Level), int(e.Queues), e.Duplicate}
			c.deliver(e.Req, reply{index: int(e.Index), count: int(e.Count), confirm: confirm})
		})
	case wire.FrameRefused:
		e, err := wire.ParseRefused(body)
		if err != nil {
			return err
		}
		err = &Error{int(e.Number), e.Name, Retry(e.Retry), adviceForGo(e.Name, e.Description)}
		if e.Closes != 0 {
			return err
		}
		if e.Req == 0 {
			return c.receive(c, frame, body)
		}
		c.deliver(e.Req, reply{index: int(e.Index), count: int(e.Count), err: err})
		return nil
	case wire.FramePong:
		req, err := wire.ParsePong(body)
		c.deliver(req, reply{})
		return err
	case wire.FramePing:
		c.send(func(b []byte, _ uint32) []byte { return wire.AppendPong(b) }, nil)
		return nil
	}
	return c.receive(c, frame, body)
}

func (c *conn) deliver(req uint32, r reply) {
	c.mu.Lock()
	wait := c.waiters[req]
	c.mu.Unlock()
	if wait != nil && wait(r) {
		c.mu.Lock()
		delete(c.waiters, req)
		c.mu.Unlock()
	}
}
