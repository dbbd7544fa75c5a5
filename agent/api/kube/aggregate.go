package kube

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/version"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/skein-dev/skein/agent/object/apiregistration"
)

// proxyTimeout limits a request to an aggregated API that is neither a watch nor a stream.
const proxyTimeout = time.Minute

// aggregatedAPI returns the APIService whose server serves a path below /apis, or nil. The store
// admits no APIService for a built-in group.
func (s *Server) aggregatedAPI(urlPath string) *apiregistration.APIService {
	parts := strings.SplitN(urlPath, "/", 5) // "", "apis", the group, the version and the rest
	if s.cfg.Aggregated == nil || len(parts) < 4 || parts[1] != "apis" {
		return nil
	}
	return s.cfg.Aggregated.Lookup(parts[2], parts[3])
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// proxy passes an authorized request to the server of api, which runs its own admission.
func (s *Server) proxy(w http.ResponseWriter, r *http.Request, route *Route, api *apiregistration.APIService) error {
	if path.Clean(r.URL.Path) != strings.TrimSuffix(r.URL.Path, "/") { // the server could resolve it to another resource
		return errNoSuchPath
	}
	unavailable := func(why any) error {
		text, _ := s.cfg.Backend.RedactError(r.Context(), fmt.Sprintf("apiservice/%s is unavailable: %v", api.Name, why), "")
		return newStatus(http.StatusServiceUnavailable, metav1.StatusReasonServiceUnavailable, text)
	}
	if why := apiregistration.Outage(api); why != "" {
		return unavailable(why)
	}
	if r.ContentLength > MaxBody {
		return apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("limit is %d", MaxBody))
	}
	timeout := proxyTimeout
	if route.Class == Watch {
		timeout = 2 * minWatchTimeout
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	if route.Class != Stream {
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	r = r.WithContext(ctx)
	r.Body = http.MaxBytesReader(w, r.Body, MaxBody)
	caller, _ := request.UserFrom(ctx)
	var failure error
	proxy := httputil.ReverseProxy{
		Transport: roundTripFunc(func(r *http.Request) (*http.Response, error) { return s.cfg.Aggregated.RoundTrip(api, caller, r) }),
		Rewrite:   func(p *httputil.ProxyRequest) { p.Out.URL.RawPath = "" }, // the path that was authorized
		ModifyResponse: func(resp *http.Response) error {
			resp.Header.Set("Content-Security-Policy", "sandbox") // the dashboard has the same origin
			return nil
		},
		ErrorHandler:  func(_ http.ResponseWriter, _ *http.Request, err error) { failure = err },
		ErrorLog:      slog.NewLogLogger(s.cfg.Backend.Log.Handler(), slog.LevelDebug),
		FlushInterval: -1,
	}

	proxy.ServeHTTP(w, r)
	if failure != nil {
		return unavailable(failure)
	}
	return nil
}

// addAggregated adds the versions that other servers serve to groups. If only is not empty, it adds
// those of that group alone.
//
// Unlike Kubernetes, it omits a version whose server is down. Clients treat a listed version without
// resources as a failure of the whole discovery.
func (s *Server) addAggregated(ctx context.Context, groups []*listedGroup, only string) []*listedGroup {
	if s.cfg.Aggregated == nil {
		return groups
	}
	apis := slices.DeleteFunc(s.cfg.Aggregated.All(), func(api *apiregistration.APIService) bool {
		return only != "" && api.Spec.Group != only || apiregistration.Outage(api) != ""
	})
	priority := map[string]int32{}
	for _, api := range apis {
		priority[api.Spec.Group] = max(priority[api.Spec.Group], api.Spec.GroupPriorityMinimum)
	}
	slices.SortFunc(apis, func(x, y *apiregistration.APIService) int {
		a := &x.Spec
		b := &y.Spec
		return cmp.Or(cmp.Compare(priority[b.Group], priority[a.Group]), cmp.Compare(a.Group, b.Group),
			cmp.Compare(b.VersionPriority, a.VersionPriority), version.CompareKubeAwareVersionStrings(b.Version, a.Version))
	})
	resources := make([][]metav1.APIResource, len(apis))
	errs := make([]error, len(apis))
	var wg sync.WaitGroup
	for i, api := range apis {
		wg.Go(func() { resources[i], errs[i] = s.cfg.Aggregated.Resources(ctx, api) })
	}
	wg.Wait()
	for i, api := range apis {
		if errs[i] != nil { // the leader's check reports it
			continue
		}
		at := slices.IndexFunc(groups, func(g *listedGroup) bool { return g.name == api.Spec.Group })
		if at < 0 {
			at = len(groups)
			groups = append(groups, &listedGroup{name: api.Spec.Group})
		}
		g := groups[at]
		if g.remote == nil {
			g.remote = map[string][]metav1.APIResource{}
		}
		g.versions = append(g.versions, api.Spec.Version)
		g.remote[api.Spec.Version] = resources[i]
	}
	return groups
}
