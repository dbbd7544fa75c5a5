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
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/route"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const userAgent = "skein-trial"

const (
	// pageTimeout includes the redirects. A program may compile its code during its first request.
	pageTimeout  = 30 * time.Second
	maxRedirects = 5
)

// Pages requests each front page from every running replica, and returns the worst status of each.
// It omits the pages of services that do not run. baseline is nil for the earlier version.
func (s *Server) Pages(ctx context.Context, namespace string, baseline *release.Inspection) ([]release.Page, error) {
	fronts, err := s.frontPages(namespace)
	if err != nil {
		return nil, err
	}
	if baseline != nil {
		fronts = slices.DeleteFunc(fronts, func(front frontPage) bool { return !front.canFail(baseline) })
	}

	var mu sync.Mutex
	pages := make([]release.Page, len(fronts))
	statuses := make([][]int, len(fronts))
	group, ctx := errgroup.WithContext(ctx)
	for i, front := range fronts {
		pages[i] = release.Page{Address: front.address, Service: serviceOf(front.endpoints[0].pod)}
		for replica := range front.endpoints {
			group.Go(func() error {
				status, err := s.visit(ctx, front, replica)

				mu.Lock()
				defer mu.Unlock()
				statuses[i] = append(statuses[i], status)
				return err
			})
		}
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}

	for i := range pages {
		if !slices.Contains(statuses[i], 0) {
			pages[i].Status = slices.Max(statuses[i])
		}

		// A new version may reject the guessed host name, and still serve its own.
		rejectsHost := pages[i].Status == http.StatusBadRequest || pages[i].Status == http.StatusMisdirectedRequest
		if baseline != nil && fronts[i].guessed && rejectsHost {
			pages[i].Status = http.StatusOK
		}
	}
	return pages, nil
}

// canFail reports whether a page can show a new error. One without a response would only prolong the pause.
func (p frontPage) canFail(baseline *release.Inspection) bool {
	for _, before := range baseline.Pages {
		if before.Address == p.address {
			return before.Status != 0
		}
	}
	return !p.guessed
}

// visit returns the status of a front page from one replica, after the redirects within the site.
func (s *Server) visit(ctx context.Context, front frontPage, replica int) (status int, _ error) {
	deadline := time.Now().Add(pageTimeout)
	cookies, err := cookiejar.New(nil)
	if err != nil {
		return 0, err
	}

	next := front.hop
	for range maxRedirects + 1 {
		to := next.endpoints[replica%len(next.endpoints)]
		request := next.request(to, cookies.Cookies(next.url))
		request.TimeoutMs = time.Until(deadline).Milliseconds()
		response, err := s.node(to.pod.Spec.NodeName).RequestPage(ctx, request)
		if err != nil {
			return 0, s.nodeError(to.pod.Spec.NodeName, err)
		}

		status = int(response.GetStatus())
		location := redirectOf(next.url, response)
		if location == nil {
			break
		}
		received := http.Response{Header: http.Header{"Set-Cookie": response.GetCookies()}}
		cookies.SetCookies(next.url, received.Cookies())

		next = front.site.resolve(*location)
		if len(next.endpoints) == 0 {
			break
		}
	}
	return status, nil
}

// redirectOf returns the target of a redirect to the same host, or nil.
func redirectOf(from *url.URL, response *skeinv1.RequestPageResponse) *url.URL {
	if response.GetStatus()/100 != 3 || response.GetLocation() == "" {
		return nil
	}
	to, err := from.Parse(response.GetLocation())
	if err != nil || route.HostName(to.Host) != from.Host || !slices.Contains([]string{"http", "https"}, to.Scheme) {
		return nil
	}
	to.Host = from.Host
	return to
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
