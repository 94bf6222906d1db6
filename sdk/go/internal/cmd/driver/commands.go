package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"example.com/courant"
)

type driver struct {
	client    *courant.Client
	publisher *courant.Publisher
	failed    atomic.Int64
	test      test
}

func (d *driver) execute(c *command) (object, error) {
	ctx := context.Background()
	if c.Timeout != 0 && c.Op != "work" {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.Timeout.duration())
		defer cancel()
	}
	switch c.Op {
	case "connect":
		return object{}, d.connect(ctx, c)
	case "publish":
		confirm, err := d.client.Publish(ctx, c.To, c.value(), c.options()...)
		return object{"id": confirm.ID, "duplicate": confirm.Duplicate, "queues": confirm.Queues}, err
	case "transaction":
		tx := d.client.Begin()
		for _, m := range c.Messages {
			tx.Publish(ctx, m.To, m.value(), m.options()...)
		}
		return object{}, tx.Commit(ctx)
	case "request":
		reply, err := courant.Request[any](ctx, d.client, c.To, c.value(), c.options()...)
		if err != nil {
			return nil, err
		}
		return received(reply), nil
	case "status":
		return d.status(ctx, c.ID)
	case "cancel":
		canceled, err := d.client.Cancel(ctx, c.ID)
		return object{"canceled": canceled}, err
	case "job_result":
		result, err := courant.Result[any](ctx, d.client, c.ID)
		if err != nil {
			return nil, err
		}
		return received(result), nil
	case "subscribe":
		return d.subscribe(ctx, c)
	case "publisher":
		return object{}, d.startPublisher(c)
	case "enqueue":
		return d.enqueue(ctx, c)
	case "flush":
		_ = d.publisher.Flush(ctx) // OnError has counted the failures.
		stats := d.publisher.Stats()
		return object{
			"confirmed": stats.Confirmed, "dropped": stats.Dropped, "failed": d.failed.Load(),
		}, nil
	case "work":
		return object{}, d.work(ctx, c)
	}
	return d.administer(ctx, c)
}

func (d *driver) connect(ctx context.Context, c *command) (err error) {
	config := &courant.Config{URL: c.URL}
	if c.Config != "" {
		if config, err = courant.LoadConfig(c.Config); err != nil {
			return err
		}
	}
	var options []courant.Option
	if c.Token != "" {
		options = append(options, courant.Token(c.Token))
	}
	if c.TokenURL != "" {
		options = append(options, courant.TokenSource(func(ctx context.Context) (string, error) {
			return get(ctx, c.TokenURL)
		}))
	}
	if c.CAFile != "" {
		options = append(options, courant.CAFile(c.CAFile))
	}
	if c.CertFile != "" {
		options = append(options, courant.ClientCertificate(c.CertFile, c.KeyFile))
	}
	if c.Declare != nil {
		options = append(options, courant.DeclareOnUse(*c.Declare))
	}
	if d.client != nil {
		_ = d.client.Close()
	}
	d.client, err = config.Connect(ctx, options...)
	return err
}

func get(ctx context.Context, url string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer func() { _ = response.Body.Close() }()
	if response.StatusCode != http.StatusOK {
		return "", errors.New(response.Status)
	}
	body, err := io.ReadAll(response.Body)
	return string(body), err
}

func (d *driver) status(ctx context.Context, id string) (object, error) {
	status, err := d.client.JobStatus(ctx, id)
	if err != nil {
		return nil, err
	}
	events := []string{}
	for _, event := range status.Events {
		events = append(events, event.Event)
	}
	result := object{"state": status.State, "events": events}
	failures, err := d.client.JobFailures(ctx, id)
	if len(failures) > 0 {
		f := failures[len(failures)-1]
		result["failure"] = object{
			"reason": f.Reason, "stack": f.Stack, "host": f.Host,
			"duration_ms": f.Duration.Milliseconds(),
		}
	}
	return result, err
}

func (d *driver) subscribe(ctx context.Context, c *command) (object, error) {
	subscription, err := courant.Subscribe[any](ctx, d.client, c.To)
	if err != nil {
		return nil, err
	}
	defer subscription.Close()
	emit(object{"event": "subscribed"})
	var messages []object
	for m, err := range subscription.All(ctx) {
		if err != nil {
			return nil, err
		}
		if messages = append(messages, received(m)); len(messages) == c.Count {
			break
		}
	}
	return object{"messages": messages}, nil
}

func (d *driver) startPublisher(c *command) (err error) {
	modes := map[string]courant.FullMode{
		"drop_new": courant.DropNew, "drop_old": courant.DropOld, "fail": courant.Fail,
	}
	options := []courant.PublisherOption{
		courant.QueueSize(cmp.Or(c.QueueSize, 1000)), courant.WhenFull(modes[c.WhenFull]),
		courant.Rate(c.Rate), courant.Connections(cmp.Or(c.Connections, 1)),
		courant.OnError(func(*courant.PublishError) { d.failed.Add(1) }),
	}
	if c.MaxRetries != nil {
		options = append(options, courant.MaxRetries(*c.MaxRetries))
	}
	d.publisher, err = d.client.NewPublisher(options...)
	return err
}

func (d *driver) enqueue(ctx context.Context, c *command) (object, error) {
	full := 0
	for i := range c.Count {
		text := fmt.Sprint("m", i)
		options := []courant.PublishOption{courant.Dedup(text)}
		if c.Keys > 0 {
			options = append(options, courant.Ordering(fmt.Sprint("k", i%c.Keys)))
		}
		err := d.publisher.Publish(ctx, c.To, text, options...)
		if errors.Is(err, courant.ErrPublisherFull) {
			full++
		} else if err != nil {
			return nil, err
		}
	}
	return object{"full": full}, nil
}

func (d *driver) administer(ctx context.Context, c *command) (object, error) {
	kind, name, _ := strings.Cut(c.To, ":")
	switch c.Op {
	case "declare":
		if kind == "topic" {
			return object{}, d.client.DeclareTopic(ctx, name)
		}
		return object{}, d.client.DeclareQueue(ctx, name, courant.QueueSettings{
			MaxAttempts: c.Settings.MaxAttempts, MaxLength: c.Settings.MaxLength,
			RetryDelay: c.Settings.RetryDelay.duration(),
		})
	case "bind":
		return object{}, d.client.Bind(ctx, c.From, c.To, courant.Rule{})
	case "delete":
		return object{}, d.client.Delete(ctx, c.To)
	case "purge":
		count, err := d.client.PurgeQueue(ctx, name)
		return object{"count": count}, err
	case "stats":
		queue, err := d.client.Queue(ctx, name)
		return object{"ready": queue.Ready, "unacked": queue.Unacked}, err
	case "list":
		names := []string{}
		for queue, err := range d.client.Queues(ctx) {
			if err != nil {
				return nil, err
			}
			names = append(names, queue.Name)
		}
		return object{"queues": names}, nil
	case "explain":
		findings, err := d.client.Explain(ctx, c.To)
		var sentences []string
		for _, finding := range findings {
			sentences = append(sentences, finding.Sentence)
		}
		return object{"sentences": sentences}, err
	}
	return d.useHelper(ctx, c)
}

func (d *driver) work(ctx context.Context, c *command) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	options := []courant.WorkOption{
		courant.Concurrency(cmp.Or(c.Concurrency, 1)), courant.Buffer(c.Buffer),
		courant.Subscriber(c.Subscriber),
	}
	if c.Lease != 0 {
		options = append(options, courant.Lease(c.Lease.duration()))
	}
	if c.Timeout != 0 {
		options = append(options, courant.HandlerTimeout(c.Timeout.duration()))
	}
	if c.Grace != nil {
		options = append(options, courant.Grace(c.Grace.duration()))
	}
	for _, l := range c.Middleware {
		options = append(options, courant.Use(l.wrap))
	}
	return courant.Work(ctx, d.client, c.From, d.handler(c), options...)
}

func (d *driver) handler(c *command) courant.Handler[any] {
	return func(ctx context.Context, m *courant.Message[any]) error {
		emit(object{"event": "started", "message": received(m)})
		var a action
		if len(c.Actions) > 0 {
			a = c.Actions[min(m.Attempt, len(c.Actions))-1]
		}
		return a.perform(ctx, d.client, m)
	}
}

type layer struct {
	Name   string
	SkipOn string `json:"skip_on"`
}

func (l layer) wrap(ctx context.Context, m *courant.Message[any], next courant.Handler[any]) error {
	if l.SkipOn != "" && l.SkipOn == string(m.Payload) {
		return nil
	}
	if err := next(ctx, m); err != nil {
		return courant.Reject(fmt.Errorf("%s: %w", l.Name, err))
	}
	return nil
}

type action struct {
	Sleep                        millis `json:"sleep_ms"`
	Block                        millis `json:"block_ms"`
	Snooze                       millis `json:"snooze_ms"`
	CrashOn                      string `json:"crash_on"`
	Forward, Reply, Fail, Reject string
	Result                       string
	Ackless                      bool
	Detach, Enqueue, Commit      string
	Complete                     any
}

func (a *action) perform(ctx context.Context, c *courant.Client, m *courant.Message[any]) error {
	if a.CrashOn != "" && a.CrashOn == string(m.Payload) {
		os.Exit(1)
	}
	select {
	case <-time.After(a.Sleep.duration()):
	case <-ctx.Done():
		emit(object{"event": "cancelled"})
		return ctx.Err()
	}
	time.Sleep(a.Block.duration())
	if a.Forward != "" {
		if _, err := c.Publish(ctx, a.Forward, "forwarded"); err != nil {
			return err
		}
	}
	if a.Result != "" {
		limited, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		if _, err := courant.Result[any](limited, c, a.Result); err != nil {
			return err
		}
	}
	if to := a.Enqueue + a.Detach; to != "" {
		p, _ := c.NewPublisher() // The defaults are valid.
		if err := p.Publish(ctx, to, "enqueued"); err != nil {
			return err
		}
	}
	if a.Commit != "" {
		tx := c.Begin()
		tx.Publish(ctx, a.Commit, "committed")
		if !a.Ackless {
			tx.Ack(m)
		}
		if err := tx.Commit(ctx); err != nil {
			return err
		}
	}
	if a.Reply != "" {
		if err := m.Reply(ctx, a.Reply); err != nil {
			return err
		}
	}
	if a.Complete != nil {
		if err := m.Complete(ctx, a.Complete); err != nil {
			return err
		}
	}
	switch {
	case a.Fail != "":
		return failure(a.Fail)
	case a.Reject != "":
		return courant.Reject(errors.New(a.Reject))
	case a.Snooze != 0:
		return courant.Snooze(a.Snooze.duration())
	}
	emit(object{"event": "finished"})
	return nil
}
