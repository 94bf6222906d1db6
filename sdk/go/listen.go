package courant

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// offersMax limits the accepted connections that wait for a login.
	offersMax = 64
	// offerTime is the time after which the broker closes a connection without a login.
	offerTime = 10 * time.Second
)

// Advertise sets the HOST:PORT that the broker dials, for a client of [Listen] behind NAT. The
// default is the bound address. For a wildcard, it is the address from which the broker is reached.
func Advertise(address string) Option { return func(s *settings) { s.advertised = address } }

// AcceptFrom makes [Listen] also accept connections from these networks. Without TLS, any program
// in them can obtain the client's credentials.
func AcceptFrom(networks ...netip.Prefix) Option {
	return func(s *settings) { s.networks = append(s.networks, networks...) }
}

// Listen returns a client whose connections the broker opens (dial-back). It listens on address,
// which is HOST:PORT, and connects once to url to set the push subscription name. Each process
// needs its own name, and the broker's push.allow must permit the address.
//
// After a disconnect, the client waits for the broker to dial again. It otherwise works as one from
// [Connect]. Each worker has its own connection, and therefore sets the push subscription name.2,
// name.3 and so on. [Client.Close] deletes those, but name stays. A [Publisher] dials the broker.
//
// The client sends its credentials to whichever program connects. It therefore accepts only the
// addresses in url, and those of [AcceptFrom]. Other programs on those hosts pass that check, so
// use TLS to verify the broker's certificate too.
func Listen(ctx context.Context, url, name, address string, options ...Option) (*Client, error) {
	outbound, err := Connect(ctx, url, options...)
	if err != nil {
		return nil, err
	}
	defer func() { _ = outbound.Close() }()
	ctx, cancel := outbound.limit(ctx)
	defer cancel()
	socket, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		return nil, &ConnectionError{Address: address, Err: err}
	}
	c := newClient(outbound.settings)
	c.life, c.end = context.WithCancel(context.Background())
	context.AfterFunc(c.life, func() { _ = socket.Close() })
	c.listener = &listener{client: c, name: name, offers: make(chan offer)}
	c.link.dialer.via = c.listener.accept
	go c.listener.run(socket)
	first, err := c.listener.first(ctx, outbound, socket.Addr().(*net.TCPAddr))
	if err != nil {
		c.end()
		_ = socket.Close()
		return nil, err
	}
	c.link.start(c.life, first)
	return c, nil
}

// An offer is an accepted socket, with the address of the broker that it should come from.
type offer struct {
	socket  net.Conn
	address string
}

// A listener passes the broker's connections to the link and the workers of a client. The broker
// keeps one for each push subscription, and they are interchangeable.
type listener struct {
	client    *Client
	name, url string
	offers    chan offer

	mu sync.Mutex
	// inUse has an element for each push subscription of a worker.
	inUse    []bool
	stranger error
	cleaned  sync.Once
}

// first sets the push subscription, and waits for its connection.
func (l *listener) first(ctx context.Context, outbound *Client, bound *net.TCPAddr) (*conn, error) {
	out, err := outbound.link.wait(ctx, nil)
	if err != nil {
		return nil, err
	}
	local := *bound
	if local.IP.IsUnspecified() {
		local.IP = out.socket.LocalAddr().(*net.TCPAddr).IP
	}
	l.url = "tcp://" + cmp.Or(outbound.settings.advertised, local.String())
	var push struct{ Paused bool }
	if err := l.set(ctx, outbound, l.name, &push); err != nil {
		return nil, err
	}
	if push.Paused {
		return nil, invalid("push subscription: %s is paused. Resume it with courant push resume",
			l.name)
	}
	return l.accept(ctx, l.client.link.dialer)
}

func (l *listener) set(ctx context.Context, c *Client, name string, result any) error {
	if err := c.admin(ctx, "set_push", object{"name": name, "url": l.url}, result); err != nil {
		return fmt.Errorf("cannot register for dial-back: %w", err)
	}
	return nil
}

func (l *listener) run(socket net.Listener) {
	ctx, waiting := l.client.life, make(chan struct{}, offersMax)
	for ctx.Err() == nil {
		waiting <- struct{}{}
		accepted, err := socket.Accept()
		if err != nil {
			// The listener is closed, or the process has run out of file descriptors.
			<-waiting
			sleep(ctx, 50*time.Millisecond)
			continue
		}
		go func() {
			if !l.offer(ctx, accepted) {
				_ = accepted.Close()
			}
			<-waiting
		}()
	}
}

// offer reports whether a connection comes from the broker and has been taken.
func (l *listener) offer(ctx context.Context, socket net.Conn) bool {
	ctx, cancel := context.WithTimeout(ctx, offerTime)
	defer cancel()
	peer := socket.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap().WithZone("")
	address := l.client.settings.addressOf(ctx, peer)
	if address == "" {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.stranger = fmt.Errorf("closed a connection from %v, which is not one of the broker's "+
			"addresses. If the broker connects from there, allow it with AcceptFrom", peer)
		return false
	}
	select {
	case l.offers <- offer{socket, address}:
		return true
	case <-ctx.Done():
		return false
	}
}

// addressOf returns the broker's address that peer belongs to, or "" if it is not accepted. Names
// are resolved each time, because a node can move.
func (s *settings) addressOf(ctx context.Context, peer netip.Addr) (fallback string) {
	for _, address := range s.addresses {
		host, _, _ := net.SplitHostPort(address)
		resolved, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
		for _, ip := range resolved {
			if ip.Unmap().WithZone("") == peer {
				return address
			}
			// A local broker dials from whichever loopback address the kernel selects.
			if ip.IsLoopback() && peer.IsLoopback() {
				fallback = cmp.Or(fallback, address)
			}
		}
	}
	if slices.ContainsFunc(s.networks, func(n netip.Prefix) bool { return n.Contains(peer) }) {
		return cmp.Or(fallback, s.addresses[0])
	}
	return fallback
}

// accept logs in on the offered connections until one succeeds, or until the client's timeout.
func (l *listener) accept(ctx context.Context, d dialer) (*conn, error) {
	ctx, cancel := l.client.limit(ctx)
	defer cancel()
	var failure error
	for {
		select {
		case o := <-l.offers:
			token, err := d.currentToken(ctx, o.address)
			if err != nil {
				_ = o.socket.Close()
				return nil, err
			}
			c, err := d.logIn(ctx, o.secured(d.settings), o.address, token)
			if err == nil || isPermanent(err) {
				return c, err
			}
			failure = err
		case <-ctx.Done():
			l.mu.Lock()
			defer l.mu.Unlock()
			cause := cmp.Or(failure, l.stranger, errors.New("`courant push ls` shows the cause"))
			err := fmt.Errorf("%w while waiting for the broker: %w", ctx.Err(), cause)
			return nil, &ConnectionError{Address: l.url, Err: err}
		}
	}
}

// secured makes this side the TLS client, which verifies the broker before it writes any data.
func (o offer) secured(s *settings) net.Conn {
	if !s.secure {
		return o.socket
	}
	_ = s.loadTLS() // The previous files apply if the current ones are unusable.
	config := s.loaded.Load().Clone()
	if config.ServerName == "" {
		config.ServerName, _, _ = net.SplitHostPort(o.address)
	}
	return tls.Client(o.socket, config)
}

func (l *listener) nameOf(worker int) string { return fmt.Sprintf("%s.%d", l.name, worker+2) }

// reserve makes d accept a connection from a push subscription of its own, until release is called.
// The subscription stays for the next worker, because deleting it could close the connection of
// another one.
func (l *listener) reserve(d *dialer) (release func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	worker := slices.Index(l.inUse, false)
	if worker < 0 {
		worker, l.inUse = len(l.inUse), append(l.inUse, false)
	}
	l.inUse[worker] = true
	d.via = func(ctx context.Context, d dialer) (*conn, error) {
		if err := l.set(ctx, l.client, l.nameOf(worker), nil); err != nil {
			return nil, err
		}
		return l.accept(ctx, d)
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.inUse[worker] = false
	}
}

// cleanUp deletes the push subscriptions of the workers, if the broker responds in time.
func (l *listener) cleanUp() {
	l.mu.Lock()
	workers := len(l.inUse)
	l.mu.Unlock()
	if workers == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	outbound := newClient(l.client.settings)
	if outbound.connect(ctx) != nil {
		return
	}
	defer func() { _ = outbound.Close() }()
	for worker := range workers {
		_ = outbound.admin(ctx, "delete_push", object{"name": l.nameOf(worker)}, nil)
	}
}
