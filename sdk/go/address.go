package courant

import (
	"net"
	"net/url"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"example.com/courant/internal/wire"
)

const defaultPort = "7530"

// endpoint holds the parts of a URL.
type endpoint struct {
	addresses                 []string
	secure                    bool
	user, password, namespace string
}

// parseURL never quotes the whole URL in an error, because it can contain a password.
func parseURL(text string) (endpoint, error) {
	const example = "courant://user:password@host:7530/namespace"
	scheme, rest, _ := strings.Cut(strings.TrimSpace(text), "://")
	e := endpoint{secure: strings.EqualFold(scheme, "courants")}
	if !e.secure && !strings.EqualFold(scheme, "courant") {
		return e, invalid("URL: it must start with courant:// or courants://, as in %s", example)
	}
	hosts, path, _ := strings.Cut(rest, "/")
	if strings.ContainsAny(rest, "?#") || strings.Contains(path, "@") {
		return e, invalid("URL: percent-encode any /, ?, # or @ in the password and the namespace")
	}
	if at := strings.LastIndexByte(hosts, '@'); at >= 0 {
		e.user, e.password, _ = strings.Cut(hosts[:at], ":")
		hosts = hosts[at+1:]
	}
	e.namespace = path
	for _, part := range []*string{&e.user, &e.password, &e.namespace} {
		var err error
		if *part, err = url.PathUnescape(*part); err != nil {
			return e, invalid("URL: a percent sign must be written as %%25")
		}
	}
	for i, host := range strings.Split(hosts, ",") {
		address, ok := parseAddress(host)
		if !ok {
			return e, invalid("URL: address %d needs a host and an optional port from 1 to 65535, "+
				"as in %s", i+1, example)
		}
		e.addresses = append(e.addresses, address)
	}
	return e, nil
}

func parseAddress(address string) (string, bool) {
	if !strings.Contains(address, ":") || strings.HasSuffix(address, "]") {
		address += ":" + defaultPort
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil || host == "" || strings.ContainsFunc(host, unicode.IsSpace) {
		return "", false
	}
	number, err := strconv.ParseUint(port, 10, 16)
	return address, err == nil && number > 0
}

var destinationTypes = [...]string{
	wire.Queue: "queue:", wire.Topic: "topic:", wire.Exchange: "exchange:",
}

func parseDestination(text, key string) (wire.Destination, error) {
	for kind := byte(wire.Queue); kind <= wire.Exchange; kind++ {
		name, ok := strings.CutPrefix(text, destinationTypes[kind])
		d := wire.Destination{Type: kind, Name: name, Key: key}
		switch {
		case !ok:
			continue
		case !isName(name):
			return d, invalid("destination %q: a name must be 1 to 255 bytes of UTF-8 "+
				"without control characters", text)
		case len(key) > wire.NameMax:
			return d, invalid("routing key: it has %d bytes, and the limit is 255", len(key))
		case key != "" && kind == wire.Queue:
			return d, invalid("routing key: %s is a queue, which takes no key", text)
		}
		return d, nil
	}
	return wire.Destination{},
		invalid("destination %q: use queue:NAME, topic:NAME or exchange:NAME", text)
}

func isName(name string) bool {
	return name != "" && len(name) <= wire.NameMax && utf8.ValidString(name) &&
		!strings.ContainsFunc(name, unicode.IsControl)
}
