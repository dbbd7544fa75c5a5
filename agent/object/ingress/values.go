package ingress

import (
	"errors"
	"fmt"
	"math"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/skein-dev/skein/internal/network/route"
)

// This file parses the values of annotations.

var errVariable = errors.New("nginx variables are not supported")

func parseBool(text string) (bool, error) {
	value, err := strconv.ParseBool(text)
	if err != nil {
		return false, errors.New(`must be "true" or "false"`)
	}
	return value, nil
}

// oneOf returns a parser that accepts the given words in any case.
func oneOf(words ...string) func(string) (string, error) {
	return func(text string) (string, error) {
		for _, word := range words {
			if strings.EqualFold(text, word) {
				return word, nil
			}
		}
		return "", errors.New("must be " + strings.Join(words, " or "))
	}
}

// parseSize parses a number of bytes with an optional binary unit.
func parseSize(text string) (int64, error) {
	number := strings.TrimRight(text, "kKmMgGbBi")
	shift, known := map[string]int{"": 0, "k": 10, "m": 20, "g": 30}[strings.TrimSuffix(strings.TrimSuffix(strings.ToLower(text[len(number):]), "b"), "i")]
	n, err := strconv.ParseInt(number, 10, 64)
	if !known || err != nil || n < 0 || n > math.MaxInt64>>shift {
		return 0, errors.New("must be a size such as 512k, 8m or 1g, or 0 for no limit")
	}
	return n << shift, nil
}

// parseSeconds parses a number of seconds, or a duration with a unit.
func parseSeconds(text string) (time.Duration, error) {
	if n, err := strconv.ParseUint(text, 10, 32); err == nil {
		return time.Duration(n) * time.Second, nil
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		return 0, errors.New("must be a number of seconds")
	}
	return d, nil
}

func parseTimeout(text string) (time.Duration, error) {
	d, err := parseSeconds(text)
	if err != nil || d == 0 {
		return 0, errors.New("must be a positive number of seconds")
	}
	return d, nil
}

func parseProtocol(text string) (route.Protocol, error) {
	switch strings.ToUpper(text) {
	case "HTTP":
		return route.HTTP, nil
	case "HTTPS":
		return route.HTTPS, nil
	case "GRPC":
		return route.H2C, nil
	case "GRPCS":
		return route.H2, nil
	}
	return "", errors.New("must be HTTP, HTTPS, GRPC or GRPCS")
}

func parseUpstreamHost(text string) (string, error) {
	switch {
	case text == "$host", text == "$http_host":
		return "", nil
	case strings.Contains(text, "$"):
		return "", errVariable
	case !httpguts.ValidHostHeader(text):
		return "", errors.New("must be a host name with an optional port")
	}
	return text, nil
}

func parsePath(text string) (string, error) {
	switch {
	case strings.Contains(text, "$"):
		return "", errVariable
	case !strings.HasPrefix(text, "/") || strings.HasPrefix(text, "//") || strings.ContainsAny(text, ` \`):
		return "", errors.New("must be a path that starts with /")
	}
	return text, nil
}

func parseAppRoot(text string) (string, error) {
	if text == "/" { // it would redirect to itself
		return "", nil
	}
	return parsePath(text)
}

func parseCookiePath(text string) (string, error) {
	if strings.Contains(text, ";") {
		return "", errors.New("must not contain a semicolon")
	}
	return parsePath(text)
}

func parseDomain(text string) (string, error) {
	if msg, _ := checkHost(strings.TrimPrefix(strings.ToLower(text), ".")); msg != "" || strings.Contains(text, "*") {
		return "", errors.New("must be a DNS name")
	}
	return text, nil
}

// groupReference matches $1 to $9, with or without braces.
var groupReference = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\$(?:([1-9])|\{([1-9])\})`) })

func parseRewrite(text string) (string, error) {
	switch {
	case strings.Contains(groupReference().ReplaceAllString(text, ""), "$"):
		return "", fmt.Errorf("%w, except $1 to $9", errVariable)
	case text[0] != '/' && text[0] != '$' || strings.Contains(text, " "):
		return "", errors.New("must be a path that starts with /")
	}
	return groupReference().ReplaceAllString(text, "$$$1$2"), nil
}

func isURL(text string) bool {
	return strings.HasPrefix(text, "http://") || strings.HasPrefix(text, "https://")
}

// redirectParser returns a parser for a URL that may end with $request_uri.
func redirectParser(code int) func(string) (*route.Redirect, error) {
	return func(text string) (*route.Redirect, error) {
		target, keep := strings.CutSuffix(text, "$request_uri")
		if strings.Contains(target, "$") {
			return nil, fmt.Errorf("%w, except $request_uri at the end", errVariable)
		}
		if u, err := url.Parse(target); err != nil || !isURL(target) || u.Host == "" || strings.Contains(target, " ") {
			return nil, errors.New("must be an http or https URL")
		}
		if keep { // the request's path starts with a slash
			target = strings.TrimSuffix(target, "/")
		}
		return &route.Redirect{URL: target, Code: code, KeepURI: keep}, nil
	}
}

func parseRedirectCode(text string) (int, error) {
	if _, err := oneOf("301", "302", "303", "307", "308")(text); err != nil {
		return 0, err
	}
	return strconv.Atoi(text)
}

func parseToken(text string) (string, error) {
	if !httpguts.ValidHeaderFieldName(text) {
		return "", errors.New("must consist of letters, digits, '-', '_' and '.'")
	}
	return text, nil
}

// parseTokens parses a list of methods or header names.
func parseTokens(text string) (string, error) {
	for _, item := range splitList(text) {
		if !httpguts.ValidHeaderFieldName(item) || strings.Contains(item, "$") {
			return "", errors.New("must be a list of names, separated by commas")
		}
	}
	return text, nil
}

func parseOrigins(text string) ([]string, error) {
	origins := splitList(strings.ToLower(text))
	valid := len(origins) > 0
	for i, origin := range origins {
		if origin == "*" || origin == "null" {
			continue
		}
		origins[i] = strings.TrimSuffix(origin, "/")
		plain := strings.Replace(origins[i], "://*.", "://", 1)
		u, err := url.Parse(plain)
		valid = valid && err == nil && u.Host != "" && plain == u.Scheme+"://"+u.Host && !strings.ContainsAny(plain, "*$")
	}
	if !valid {
		return nil, errors.New(`must be "*" or a list of origins such as https://example.com and https://*.example.com`)
	}
	return origins, nil
}
