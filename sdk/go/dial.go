package courant

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"regexp"
	"slices"
	"time"

	"example.com/courant/internal/wire"
)

// A cluster node holds a login for up to 5 seconds while it waits for a leader.
const leaderWait = 5 * time.Second

// A dialer opens connections that have the same purpose.
type dialer struct {
	*settings
	// idle is the silence that the broker must tolerate.
	idle    time.Duration
	receive receiver
	// via replaces dialing for a client that listens.
	via func(context.Context, dialer) (*conn, error)
}

// currentToken returns the token for a login at address, if the client uses one.
func (d dialer) currentToken(ctx context.Context, address string) (string, error) {
	if d.tokenSource == nil {
		return d.token, nil
	}
	ctx, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()
	token, err := d.tokenSource(ctx)
	if err == nil && token == "" {
		err = errors.New("it returned an empty string")
	}
	if err != nil {
		err = fmt.Errorf("the token source failed: %w", err)
		return "", &ConnectionError{Address: address, Err: err}
	}
	return token, nil
}

func (d dialer) login(token string) []byte {
	login := map[string]any{
		"client_id": d.clientID, "duplicates": true,
		"idle_ms": max(d.idle, time.Second).Milliseconds(),
	}
	if d.user != "" {
		login["user"], login["password"] = d.user, d.password
	}
	if token != "" {
		login["token"] = token
	}
	if d.namespace != "" {
		login["namespace"] = d.namespace
	}
	if d.declare != nil {
		login["declare"] = *d.declare
	}
	encoded, _ := json.Marshal(login) // Strings, numbers and Booleans cannot fail.
	return encoded
}

func (d dialer) dialOne(ctx context.Context, address, token string) (_ *conn, err error) {
	tcp := &net.Dialer{Timeout: d.dialTimeout}
	dial := tcp.DialContext
	if d.secure {
		if problem := d.loadTLS(); problem != nil {
			defer func() {
				if err != nil {
					err = fmt.Errorf("%w; cannot reload the TLS files: %s", err, problem.Error())
				}
			}()
		}
		dial = (&tls.Dialer{NetDialer: tcp, Config: d.loaded.Load()}).DialContext
	}
	socket, err := dial(ctx, "tcp", address)
	if err != nil {
		return nil, &ConnectionError{Address: address, Err: err}
	}
	return d.logIn(ctx, socket, address, token)
}

func (d dialer) logIn(ctx context.Context, socket net.Conn, address, token string) (*conn, error) {
	c := newConn(socket, address, d.settings, d.receive)
	ctx, cancel := context.WithTimeout(ctx, d.dialTimeout+leaderWait)
	defer cancel()
	login := d.login(token)
	fields, err := c.call(ctx, func(b []byte, req uint32) []byte {
		return wire.AppendConnect(b, req, login)
	})
	if err == nil {
		c.features = wire.ParseFeatures(fields)
		return c, nil
	}
	c.close(fmt.Errorf("no response to the login: %w", ctx.Err()))
	if rejected := (*Error)(nil); errors.As(err, &rejected) {
		return nil, fmt.Errorf("cannot log in to %s: %w", address, rejected)
	}
	return nil, c.err
}

// dial tries each address once, starting with the one that last worked. If the connection lost has
// just ended, its address comes last, because that node is the most likely to be down.
func (d dialer) dial(ctx context.Context, lost *conn) (*conn, error) {
	if d.via != nil {
		return d.via(ctx, d)
	}
	first := int(d.preferred.Load())
	if lost != nil {
		first = slices.Index(d.addresses, lost.address) + 1
	}
	var failures []error
	for offset := range d.addresses {
		index := (first + offset) % len(d.addresses)
		token, err := d.currentToken(ctx, d.addresses[index])
		if err != nil {
			return nil, errors.Join(append(failures, err)...)
		}
		c, err := d.dialOne(ctx, d.addresses[index], token)
		if err == nil && len(d.addresses) > 1 {
			d.preferred.Store(int64(index))
			go d.watch(c, token)
		}
		if err == nil || isPermanent(err) {
			return c, err
		}
		failures = append(failures, err)
	}
	return nil, errors.Join(failures...)
}

// loginPatience is how long a login or a subscription that has worked is retried, since a user, a
// permission or a queue can be missing during a reload or a deploy.
func (d dialer) loginPatience() time.Duration { return min(10*time.Second, d.timeout/2) }

// numbers matches the ports and times that differ between attempts that fail for the same reason.
var numbers = regexp.MustCompile(`\d+`)

// redial dials until it succeeds, ctx ends, or the broker has rejected the login for as long as
// patience. It passes each earlier failure to report, and logs each cause once.
func (d dialer) redial(
	ctx context.Context, lost *conn, patience time.Duration, report func(error),
) (*conn, error) {
	var rejectedAt time.Time
	logged := map[string]bool{}
	for attempt := 1; ; attempt++ {
		c, err := d.dial(ctx, lost)
		if isPermanent(err) && rejectedAt.IsZero() {
			rejectedAt = time.Now()
		}
		if err == nil || isPermanent(err) && time.Since(rejectedAt) >= patience {
			return c, err
		}
		if cause := numbers.ReplaceAllString(err.Error(), ""); !logged[cause] && ctx.Err() == nil {
			logged[cause] = true
			d.log.Warn("courant: cannot reach the broker; retrying", "error", err)
		}
		report(err)
		if !sleep(ctx, reconnectDelay(attempt)) {
			return nil, ctx.Err()
		}
	}
}

func reconnectDelay(attempt int) time.Duration {
	return backoff(attempt, 50*time.Millisecond, 2*time.Second)
}

// backoff doubles first for each attempt after the first, up to limit. It then shortens the result
// randomly by up to half.
func backoff(attempt int, first, limit time.Duration) time.Duration {
	delay := min(first<<min(max(attempt-1, 0), 20), limit)
	return delay - rand.N(delay/2)
}

// sleep returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
