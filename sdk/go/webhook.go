package courant

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The reasons why a webhook is not verified, for use with [errors.Is]. Respond to them with the
// status 401. A malformed secret matches [ErrInvalid] instead.
var (
	// ErrWebhookHeader means that a webhook- header is missing or malformed.
	ErrWebhookHeader = errors.New("a header is missing or malformed")
	// ErrWebhookSignature means that no signature matches.
	ErrWebhookSignature = errors.New("no signature matches")
	// ErrWebhookTimestamp means that the signature is valid, but too old or too new.
	ErrWebhookTimestamp = errors.New("the timestamp is outside the tolerance")
)

// webhookKeyMin is the length of the shortest key that Standard Webhooks allows.
const webhookKeyMin = 24

var timestampPattern = regexp.MustCompile(`^[0-9]{1,11}$`)

// A Webhook is the signed metadata of a verified request.
type Webhook struct {
	// ID is the same for every attempt. Use it to skip repeated requests, as with [InboxID].
	ID string
	// Timestamp is the time at which this attempt was signed.
	Timestamp time.Time
}

// A WebhookOption configures [VerifyWebhook].
type WebhookOption func(*webhookSettings)

type webhookSettings struct {
	secrets   []string
	tolerance time.Duration
	now       time.Time
}

// OtherSecrets also accepts a signature by any of these secrets.
func OtherSecrets(secrets ...string) WebhookOption {
	return func(s *webhookSettings) { s.secrets = append(s.secrets, secrets...) }
}

// Tolerance sets how far a timestamp may be from the current time. The default is 5 minutes.
func Tolerance(d time.Duration) WebhookOption {
	return func(s *webhookSettings) { s.tolerance = d }
}

// ReceivedAt compares the timestamp with t instead of the current time.
func ReceivedAt(t time.Time) WebhookOption { return func(s *webhookSettings) { s.now = t } }

// VerifyWebhook verifies that a request comes from the push subscription with this whsec_ secret,
// as Standard Webhooks specifies. The body must be the bytes that were received.
//
// The signature covers the ID, the timestamp and the body, but no other header.
func VerifyWebhook(
	secret string, header http.Header, body []byte, options ...WebhookOption,
) (Webhook, error) {
	s := webhookSettings{secrets: []string{secret}, tolerance: 5 * time.Minute, now: time.Now()}
	for _, option := range options {
		option(&s)
	}
	keys, err := webhookKeys(s.secrets)
	if err != nil {
		return Webhook{}, err
	}
	id, digits := headerOf(header, "webhook-id"), headerOf(header, "webhook-timestamp")
	signatures := headerOf(header, "webhook-signature")
	switch {
	// A dot would make the boundaries of the signed fields ambiguous.
	case id == "" || strings.Contains(id, "."):
		return unverified("%w: webhook-id", ErrWebhookHeader)
	case !timestampPattern.MatchString(digits):
		return unverified("%w: webhook-timestamp", ErrWebhookHeader)
	case signatures == "":
		return unverified("%w: webhook-signature", ErrWebhookHeader)
	}
	isSigned := slices.ContainsFunc(keys, func(key []byte) bool {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(id + "." + digits + "."))
		mac.Write(body)
		expected := []byte("v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil)))
		return slices.ContainsFunc(strings.Split(signatures, " "), func(given string) bool {
			return hmac.Equal([]byte(given), expected)
		})
	})
	if !isSigned {
		return unverified("%w. Check the secret, and pass the body exactly as it was received",
			ErrWebhookSignature)
	}
	seconds, _ := strconv.ParseInt(digits, 10, 64) // The pattern admits only numbers that fit.
	timestamp := time.Unix(seconds, 0)
	if distance := s.now.Sub(timestamp).Abs(); distance > s.tolerance {
		return unverified("%w of %v, at %v from now. The request was replayed, or a clock is wrong",
			ErrWebhookTimestamp, s.tolerance, distance.Round(time.Second))
	}
	return Webhook{ID: id, Timestamp: timestamp}, nil
}

func unverified(format string, args ...any) (Webhook, error) {
	return Webhook{}, fmt.Errorf("cannot verify the webhook: %w", fmt.Errorf(format, args...))
}

func webhookKeys(secrets []string) (keys [][]byte, err error) {
	for _, secret := range secrets {
		text := strings.TrimRight(strings.TrimPrefix(strings.TrimSpace(secret), "whsec_"), "=")
		key, err := base64.RawStdEncoding.DecodeString(text)
		if err != nil || len(key) < webhookKeyMin {
			return nil, invalid("webhook secret: it must be whsec_ followed by at least 24 bytes " +
				"in base64, as `courant push set` prints it")
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// headerOf also finds a name that is not in canonical form, as in the events of AWS Lambda.
func headerOf(header http.Header, name string) string {
	for key, values := range header {
		if strings.EqualFold(key, name) && len(values) > 0 {
			return values[0]
		}
	}
	return ""
}
