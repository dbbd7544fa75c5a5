package inspection

import (
	"cmp"
	"context"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/network/route"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const userAgent = "skein-trial"

const (
	maxRedirects = 5
	maxPath      = 200 // of release.PageContent.Path
)

// A visit is a request to one replica of a site, with its redirects.
type visit struct {
	front    frontPage
	first    hop
	replica  int
	deadline time.Time
	detailed bool   // see release.PageQuery
	text     string // to search for
}

// A reply is the last response of a visit.
type reply struct {
	status  int // 0 if there was none
	content release.PageContent
	hasText bool
}

// follow carries out a visit. It sends requests only to the project's Pods.
func (s *Server) follow(ctx context.Context, v visit) (last reply, _ error) {
	cookies, err := cookiejar.New(nil)
	if err != nil {
		return last, err
	}

	next := v.first
	for range maxRedirects + 1 {
		response, err := s.send(ctx, v, next, cookies.Cookies(next.url))
		if err != nil {
			return last, err
		}

		location := redirectOf(next.url, response)
		if location == nil {
			return replyOf(next.url, response), nil
		}
		last = reply{status: int(response.GetStatus()), content: release.PageContent{Path: pathOf(location)}}
		received := http.Response{Header: http.Header{"Set-Cookie": response.GetCookies()}}
		cookies.SetCookies(next.url, received.Cookies())

		next = v.hopTo(*location)
		if len(next.endpoints) == 0 {
			break
		}
	}
	return last, nil
}

func (s *Server) send(ctx context.Context, v visit, h hop, cookies []*http.Cookie) (*skeinv1.RequestPageResponse, error) {
	to := h.endpoints[v.replica%len(h.endpoints)]
	request := h.request(to, cookies)
	request.TimeoutMs = time.Until(v.deadline).Milliseconds()
	request.Tls = request.Tls || v.front.tls
	request.Summarize = v.detailed
	request.Text = v.text

	response, err := s.node(to.pod.Spec.NodeName).RequestPage(ctx, request)
	if err != nil {
		return nil, s.nodeError(to.pod.Spec.NodeName, err)
	}
	return response, nil
}

// hopTo returns the way to the target of a redirect. Behind another proxy, a program redirects to its
// configured host name, so the same port gets the next request under that name.
func (v visit) hopTo(location url.URL) hop {
	if v.detailed && v.front.direct {
		return v.front.site.resolve(location)
	}
	if route.HostName(location.Host) != v.first.url.Host {
		return hop{}
	}

	location.Host = v.first.url.Host
	return v.front.site.resolve(location)
}

// redirectOf returns the target of a redirect, or nil.
func redirectOf(from *url.URL, response *skeinv1.RequestPageResponse) *url.URL {
	if response.GetStatus()/100 != 3 || response.GetLocation() == "" {
		return nil
	}
	to, err := from.Parse(response.GetLocation())
	if err != nil || !slices.Contains([]string{"http", "https"}, to.Scheme) {
		return nil
	}
	if to.Host == "" || !httpguts.ValidHostHeader(to.Host) {
		return nil
	}
	return to
}

func replyOf(from *url.URL, response *skeinv1.RequestPageResponse) reply {
	c := response.GetContent()
	content := release.PageContent{Path: pathOf(from), Type: c.GetMediaType(), Title: c.GetTitle(), Size: c.GetSize(), Partial: c.GetPartial()}
	return reply{status: int(response.GetStatus()), content: content, hasText: c.GetHasText()}
}

// pathOf returns a printable path without parameters, such as ";jsessionid=1".
func pathOf(u *url.URL) string {
	path, _, _ := strings.Cut(u.EscapedPath(), ";")
	return kind.ClipTo(cmp.Or(path, "/"), maxPath)
}

// request returns what the router would send for a browser.
func (h hop) request(to endpoint, cookies []*http.Cookie) *skeinv1.RequestPageRequest {
	options := &h.rule.Options
	client := cmp.Or(to.pod.Status.HostIP, "127.0.0.1")
	headers := map[string]string{
		"User-Agent": userAgent, "Accept": "text/html,*/*;q=0.8", "X-Forwarded-For": client, "X-Real-Ip": client,
		"X-Forwarded-Host": h.url.Host, "X-Forwarded-Proto": h.url.Scheme, "X-Forwarded-Port": "80",
	}
	if h.url.Scheme == "https" {
		headers["X-Forwarded-Port"] = "443"
	}
	if options.ForwardedPrefix != "" {
		headers["X-Forwarded-Prefix"] = options.ForwardedPrefix
	}

	var pairs []string
	for _, cookie := range cookies {
		pairs = append(pairs, cookie.String())
	}
	if len(pairs) > 0 {
		headers["Cookie"] = strings.Join(pairs, "; ")
	}

	return &skeinv1.RequestPageRequest{
		PodUid: string(to.pod.UID), Port: to.port, Host: cmp.Or(options.UpstreamHost, h.url.Host), Uri: h.backendURI(), Headers: headers,
		Tls:   options.Protocol == route.HTTPS || options.Protocol == route.H2,
		Http2: options.Protocol == route.H2C || options.Protocol == route.H2,
	}
}

// backendURI returns the path and the query after the rule's rewrite.
func (h hop) backendURI() string {
	if h.rule.Options.Rewrite == "" {
		return h.url.RequestURI()
	}

	var groups [10]string
	if expr, err := route.Compile(h.rule.Path); err == nil && h.rule.Type == route.Regexp {
		copy(groups[:], expr.FindStringSubmatch(route.Clean(h.url.Path)))
	}
	expand := func(template string, escape func(string) string) string {
		var pairs []string
		for i, group := range groups[1:] {
			pairs = append(pairs, "$"+strconv.Itoa(i+1), escape(group))
		}
		return strings.NewReplacer(pairs...).Replace(template)
	}

	path, query, _ := strings.Cut(h.rule.Options.Rewrite, "?")
	path = expand(path, func(group string) string { return (&url.URL{Path: group}).EscapedPath() })
	query = strings.Trim(expand(query, url.QueryEscape)+"&"+h.url.RawQuery, "&")
	return strings.TrimSuffix("/"+strings.TrimPrefix(path, "/")+"?"+query, "?")
}
