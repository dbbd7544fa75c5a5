package inspection

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/object/release"
)

// pageTimeout includes the redirects and the user's check. A program may compile its code during its
// first request.
const pageTimeout = 30 * time.Second

// Pages requests each front page from every running replica, and returns the worst response of each. It
// omits the pages of services that do not run, and ports that do not speak HTTP.
func (s *Server) Pages(ctx context.Context, namespace string, query release.PageQuery) ([]release.Page, error) {
	fronts, err := s.frontPages(namespace, query)
	if err != nil {
		return nil, err
	}
	return s.requestPages(ctx, fronts, query)
}

func (s *Server) requestPages(ctx context.Context, fronts []frontPage, query release.PageQuery) (pages []release.Page, _ error) {
	fronts = slices.DeleteFunc(fronts, func(front frontPage) bool { return !front.canFail(query) })

	found := make([]release.Page, len(fronts))
	group, ctx := errgroup.WithContext(ctx)
	for i, front := range fronts {
		query := query
		if slices.ContainsFunc(fronts[:i], func(other frontPage) bool { return other.site == front.site }) {
			query.Check = release.PageCheck{} // once for each site
		}
		group.Go(func() (err error) {
			found[i], err = s.page(ctx, front, query)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}

	for i, page := range found {
		mayBeOtherProtocol := fronts[i].direct && query.Baseline == nil
		if page.Status != 0 || !mayBeOtherProtocol {
			pages = append(pages, page)
		}
	}
	return pages, nil
}

// canFail reports whether a page can show a new error. One without a response would only prolong the pause.
func (p frontPage) canFail(query release.PageQuery) bool {
	if query.Baseline == nil {
		return true
	}
	if before := query.Baseline.Page(p.address); before != nil {
		return before.Status != 0 || query.Check.Path != ""
	}
	return query.Detailed || !p.direct // listeningPages has already selected the ports
}

func (s *Server) page(ctx context.Context, front frontPage, query release.PageQuery) (release.Page, error) {
	page := release.Page{Address: front.address, Service: serviceOf(front.endpoints[0].pod)}
	if front.probeTimeout > 0 {
		speaksHTTP, err := s.probe(ctx, &front)
		if err != nil || !speaksHTTP {
			return page, err
		}
	}

	v := visit{front: front, first: front.hop, deadline: time.Now().Add(pageTimeout), detailed: query.Detailed}
	worst, err := s.worstReply(ctx, v)
	if err != nil {
		return page, err
	}
	page.Status = worst.status

	if !query.Detailed {
		// A new version may reject the guessed host name, and still serve its own.
		rejectsHost := page.Status == http.StatusBadRequest || page.Status == http.StatusMisdirectedRequest
		if query.Baseline != nil && front.direct && rejectsHost {
			page.Status = http.StatusOK
		}
		return page, nil
	}

	page.Content = worst.content
	if front.direct {
		page.Port = front.endpoints[0].port
		page.TLS = front.tls
	}
	page.Check, err = s.check(ctx, v, query.Check)
	return page, err
}

// probe finds out whether a port speaks HTTP, and sets front.tls. It tries twice, because a site that
// stalls once would otherwise go unchecked in the next version.
func (s *Server) probe(ctx context.Context, front *frontPage) (speaksHTTP bool, _ error) {
	speaksHTTP, err := s.probeOnce(ctx, front)
	if speaksHTTP || err != nil {
		return speaksHTTP, err
	}
	return s.probeOnce(ctx, front)
}

// probeOnce also tries TLS. A TLS server responds to a plain request with status 400, or closes the connection.
func (s *Server) probeOnce(ctx context.Context, front *frontPage) (speaksHTTP bool, _ error) {
	v := visit{front: *front, deadline: time.Now().Add(front.probeTimeout)}
	plain, err := s.send(ctx, v, front.hop, nil)
	if err != nil {
		return false, err
	}
	if plain.GetStatus() != 0 && plain.GetStatus() != http.StatusBadRequest {
		return true, nil
	}

	v.front.tls = true
	v.deadline = time.Now().Add(min(time.Until(v.deadline), probeTimeout))
	secure, err := s.send(ctx, v, front.hop, nil)
	front.tls = secure.GetStatus() != 0
	return front.tls || plain.GetStatus() != 0, err
}

// check sends the user's check to the site of v. It returns nil if the project does not serve its path there.
func (s *Server) check(ctx context.Context, v visit, check release.PageCheck) (*release.CheckResponse, error) {
	if check.Path == "" {
		return nil, nil
	}
	target, err := url.ParseRequestURI(check.Path)
	if err != nil {
		return nil, fmt.Errorf("trial.check: %w", err)
	}

	target.Scheme = v.front.url.Scheme
	target.Host = v.front.url.Host
	v.first = v.front.site.resolve(*target)
	v.text = check.Text
	if len(v.first.endpoints) == 0 {
		return nil, nil
	}

	worst, err := s.worstReply(ctx, v)
	return &release.CheckResponse{Status: worst.status, HasText: worst.hasText}, err
}

// worstReply carries out a visit for each replica.
func (s *Server) worstReply(ctx context.Context, v visit) (reply, error) {
	replies := make([]reply, len(v.first.endpoints))
	group, ctx := errgroup.WithContext(ctx)
	for i := range replies {
		v := v
		v.replica = i
		group.Go(func() (err error) {
			replies[i], err = s.follow(ctx, v)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return reply{}, err
	}
	if slices.ContainsFunc(replies, func(r reply) bool { return r.status == 0 }) {
		return reply{}, nil
	}

	// A replica that is still starting usually has the smaller page.
	worst := slices.MaxFunc(replies, func(a, b reply) int {
		return cmp.Or(cmp.Compare(a.status, b.status), cmp.Compare(b.content.Size, a.content.Size))
	})
	worst.hasText = !slices.ContainsFunc(replies, func(r reply) bool { return !r.hasText })
	return worst, nil
}
