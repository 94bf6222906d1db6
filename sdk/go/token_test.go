package courant_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"example.com/courant"
	"example.com/courant/couranttest"
)

func TestAFailedTokenSourceFailsConnect(t *testing.T) {
	broker := couranttest.Start(t)
	hang := courant.TokenSource(func(ctx context.Context) (string, error) {
		<-ctx.Done()
		return "", ctx.Err()
	})
	_, err := courant.Connect(context.Background(), broker.URL, hang,
		courant.Timeout(50*time.Millisecond))
	if !errors.Is(err, context.DeadlineExceeded) || !errors.As(err, new(*courant.ConnectionError)) {
		t.Errorf("got %v", err)
	}
}

func TestATokenSourceIsTheOnlyLogin(t *testing.T) {
	broker := couranttest.Start(t)
	source := courant.TokenSource(func(context.Context) (string, error) { return "token", nil })
	_, err := courant.Connect(context.Background(), broker.URL, source, courant.Token("other"))
	if !errors.Is(err, courant.ErrInvalid) {
		t.Errorf("got %v", err)
	}
	t.Setenv("COURANT_URL", "")
	t.Setenv("COURANT_ADDR", broker.URL)
	t.Setenv("COURANT_TOKEN", "other")
	// The broker has no users, so this error shows that the token has reached it.
	_, err = courant.Connect(context.Background(), "", source)
	if !errors.Is(err, courant.ErrBadCredentials) {
		t.Errorf("got %v", err)
	}
}
