package route

import (
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
)

// Variables holds the parts of a request that a Template can refer to.
type Variables struct {
	Scheme, Method string
	Host           string // without a port
	Authority      string // with the port that the client sent, if any
	URI            string // the path and the query, as the client encoded them
	Client         string
}

// lookup returns the value of a variable by its name in nginx.
func (v *Variables) lookup(name string) (value string, ok bool) {
	switch name {
	case "scheme", "pass_access_scheme":
		return v.Scheme, true
	case "host":
		return v.Host, true
	case "http_host", "best_http_host":
		return v.Authority, true
	case "request_uri", escapedURI:
		return v.URI, true
	case "request_method":
		return v.Method, true
	case "remote_addr":
		return v.Client, true
	}
	return "", false
}

const escapedURI = "escaped_request_uri"

// A Template is a text with nginx variables, which are written as $name or ${name}.
type Template []templatePart

type templatePart struct{ text, variable string } // one of them is set

// ParseTemplate parses a text of printable ASCII characters other than the space.
func ParseTemplate(text string) (Template, error) {
	if strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return nil, errors.New("must not contain spaces, control characters or non-ASCII characters")
	}
	var t Template
	for {
		literal, rest, found := strings.Cut(text, "$")
		if literal != "" {
			t = append(t, templatePart{text: literal})
		}
		if !found {
			return t, nil
		}
		text = strings.TrimLeft(rest, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_")
		name := rest[:len(rest)-len(text)]
		if braced, ok := strings.CutPrefix(rest, "{"); ok {
			if name, text, ok = strings.Cut(braced, "}"); !ok {
				return nil, errors.New(`has "${" without "}"`)
			}
		}
		if _, ok := new(Variables).lookup(name); !ok {
			return nil, fmt.Errorf("the variable $%.40s is not supported; use $scheme, $host, $http_host, "+
				"$request_uri, $escaped_request_uri, $request_method or $remote_addr", name)
		}
		t = append(t, templatePart{variable: name})
	}
}

// Expand returns the text for a request.
func (t Template) Expand(v *Variables) string {
	return t.expand(v, func(name string) bool { return name == escapedURI })
}

func (t Template) expand(v *Variables, escape func(name string) bool) string {
	var b strings.Builder
	for _, part := range t {
		value, _ := v.lookup(part.variable)
		if escape(part.variable) {
			value = url.QueryEscape(value)
		}
		b.WriteString(part.text)
		b.WriteString(value)
	}
	return b.String()
}

// is reports whether t consists of one of the named variables.
func (t Template) is(names ...string) bool {
	for _, name := range names {
		if len(t) == 1 && t[0].variable == name {
			return true
		}
	}
	return false
}

// A URL is an HTTP URL with variables. A request can supply the scheme, its own host and values in
// the query. It cannot select another host or path, or add a parameter.
type URL struct {
	Scheme string // "http" or "https"; empty for the request's scheme
	Host   string // lowercase; empty for the request's host
	Port   string // may be empty
	Path   string // encoded; starts with a slash

	clientPort bool // the port is the one that the client sent
	query      Template
}

// ParseURL parses a URL. A text that starts with a slash refers to the request's scheme and host.
func ParseURL(text string) (*URL, error) {
	if _, err := ParseTemplate(text); err != nil {
		return nil, err
	}
	if strings.ContainsAny(text, `#\`) {
		return nil, errors.New(`must not contain "#" or a backslash`)
	}
	if strings.HasPrefix(text, "/") && !strings.HasPrefix(text, "//") {
		text = "$scheme://$http_host" + text
	}
	text, query, _ := strings.Cut(text, "?")
	scheme, text, absolute := strings.Cut(text, "://")
	authority, path, _ := strings.Cut(text, "/")
	u := &URL{Path: "/" + path}
	// The parts are valid templates, because no variable contains a separator.
	u.query, _ = ParseTemplate(query)
	if t, _ := ParseTemplate(scheme); !t.is("scheme", "pass_access_scheme") {
		u.Scheme = strings.ToLower(scheme)
		absolute = absolute && (u.Scheme == "http" || u.Scheme == "https")
	}
	if !absolute {
		return nil, errors.New("must be an http or https URL")
	}
	if err := u.setAuthority(authority); err != nil {
		return nil, err
	}
	if strings.Contains(path, "$") {
		return nil, errors.New("must not have variables in its path, because a client could then select the path")
	}
	if _, err := url.PathUnescape(path); err != nil {
		return nil, errors.New("has an invalid percent-encoding in its path")
	}
	return u, nil
}

func (u *URL) setAuthority(authority string) error {
	host, port, hasPort := strings.Cut(authority, ":")
	switch t, _ := ParseTemplate(host); {
	case t.is("host"):
	case t.is("http_host", "best_http_host"):
		u.clientPort = !hasPort
	case strings.Contains(host, "$"):
		return errors.New("can only have $host or $http_host as a variable in its host, and only as the whole host")
	case !IsHostName(host) || strings.Contains(authority, "@"):
		return errors.New("must have a DNS name or an IPv4 address as its host")
	default:
		u.Host = strings.ToLower(strings.TrimSuffix(host, "."))
	}
	if hasPort {
		n, err := strconv.ParseUint(port, 10, 16)
		if err != nil || n == 0 {
			return errors.New("must have a port between 1 and 65535")
		}
		u.Port = strconv.FormatUint(n, 10)
	}
	return nil
}

// IsHostName reports whether a text has only the characters of DNS names and IPv4 addresses.
func IsHostName(text string) bool {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_"
	return text != "" && text[0] != '.' && len(text) <= maxHostLength && strings.Trim(text, allowed) == ""
}

// Authority returns the host and the optional port for a request.
func (u *URL) Authority(v *Variables) string {
	host := u.Host
	switch {
	case u.clientPort:
		return v.Authority
	case host == "":
		host = v.Host
	}
	if u.Port != "" {
		host += ":" + u.Port
	}
	return host
}

// Query returns the query for a request. Unlike nginx, it escapes the values of all variables.
func (u *URL) Query(v *Variables) string {
	return u.query.expand(v, func(string) bool { return true })
}

// Expand returns the URL for a request.
func (u *URL) Expand(v *Variables) string {
	scheme := u.Scheme
	if scheme == "" {
		scheme = v.Scheme
	}
	text := scheme + "://" + u.Authority(v) + u.Path
	if len(u.query) > 0 {
		text += "?" + u.Query(v)
	}
	return text
}
