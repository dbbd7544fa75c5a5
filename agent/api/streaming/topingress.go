package streaming

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/network/gateway"
	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/internal/network/route"
	"github.com/skein-dev/skein/internal/network/routestats"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// requestWindow is the time over which "top ingress" measures.
const requestWindow = 2 * time.Second

// A routeID identifies a row of "top ingress".
type routeID struct{ kind, namespace, ingress, host, path, service string }

func routeOf(s *routestats.Route) routeID {
	return routeID{gateway.RowKind(s.Kind), s.Namespace, s.Ingress, s.Host, s.Path, s.ServiceName()}
}

// routeUsage sums the requests for one route over all nodes.
type routeUsage struct {
	perSecond                            float64
	finished, clientErrors, serverErrors uint64
	active                               int64
	latency                              [len(routestats.LatencyBuckets) + 1]uint64
}

// topIngresses measures the requests for the rules of the selected Ingresses or routes.
func (c *insideHandler) topIngresses(ctx context.Context, kind string, req *skeinv1.TopRequest, match func(map[string]string) bool) (*skeinv1.TopResponse, error) {
	if by := req.GetSortBy(); by != "" && by != "requests" {
		return nil, backend.BadRequest("cannot sort by %q: must be requests", by)
	}
	routes, err := c.selectRoutes(kind, req, match)
	if err != nil {
		return nil, err
	}
	out := &skeinv1.TopResponse{Table: &skeinv1.Table{
		Columns: []string{"NAMESPACE", "NAME", "HOST", "PATH", "SERVICE", "REQUESTS/S", "4XX%", "5XX%", "P50", "P99", "ACTIVE"},
	}}
	if len(routes) > 0 {
		out.Notices = c.measureRoutes(ctx, routes)
	}
	first := 1
	if req.GetAllNamespaces() {
		first = 0
	}
	out.Table.Columns = out.Table.Columns[first:]
	for _, id := range slices.SortedFunc(maps.Keys(routes), func(a, b routeID) int {
		busier := 0
		if req.GetSortBy() != "" {
			busier = cmp.Compare(routes[b].perSecond, routes[a].perSecond)
		}
		return cmp.Or(busier, slices.Compare(a.cells(), b.cells()))
	}) {
		cells := append(id.cells(), routes[id].cells()...)
		out.Table.Rows = append(out.Table.Rows, &skeinv1.TableRow{Key: id.namespace + "/" + id.ingress + "/" + id.host + id.path, Cells: cells[first:]})
	}
	return out, nil
}

// selectRoutes returns an empty usage for each backend of each rule of the selected objects.
func (c *insideHandler) selectRoutes(kind string, req *skeinv1.TopRequest, match func(map[string]string) bool) (map[routeID]*routeUsage, error) {
	store := c.Cfg.Consensus.Store()
	ns := backend.NamespaceOrDefault(req.GetNamespace())
	if req.GetName() != "" {
		if _, _, err := c.Row(&skeinv1.ObjectRef{Kind: kind, Namespace: ns, Name: req.GetName()}); err != nil {
			return nil, err
		}
	} else if req.GetAllNamespaces() {
		ns = ""
	}
	selected := map[[2]string]bool{}
	for _, row := range store.List(kind, ns, "") {
		selected[[2]string{row.Key.Namespace, row.Key.Name}] = cmp.Or(req.GetName(), row.Key.Name) == row.Key.Name && match(object.Labels(row))
	}
	routes := map[routeID]*routeUsage{}
	for _, row := range store.List(object.KindSite, "", "") {
		site, err := object.Decode[ingress.Site](row)
		if err != nil {
			return nil, err
		}
		for i := range site.Spec.Rules {
			r := &site.Spec.Rules[i]
			if gateway.RowKind(r.Kind) != kind || !selected[[2]string{r.Namespace, r.Ingress}] {
				continue
			}
			for _, share := range sites.Shares(r) {
				id := routeID{kind, r.Namespace, r.Ingress, route.HostKey(site.Spec.Scope, site.Spec.Host), r.Path, share.Service}
				if share.Service != "" && share.Namespace != r.Namespace {
					id.service = share.Namespace + "/" + share.Service
				}
				routes[id] = &routeUsage{}
			}
		}
	}
	return routes, nil
}

// measureRoutes samples every node's router twice. It returns a notice for each node that fails.
func (c *insideHandler) measureRoutes(ctx context.Context, routes map[routeID]*routeUsage) (notices []string) {
	ctx, cancel := context.WithTimeout(ctx, topTimeout)
	defer cancel()
	var (
		mu sync.Mutex
		wg sync.WaitGroup
	)
	for _, node := range c.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		wg.Go(func() {
			var after routestats.Stats
			before, err := c.routerStats(ctx, node.Key.Name)
			start := time.Now()
			if err == nil {
				select {
				case <-ctx.Done():
				case <-time.After(requestWindow):
				}
				after, err = c.routerStats(ctx, node.Key.Name)
			}
			elapsed := time.Since(start)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				notices = append(notices, fmt.Sprintf("cannot get request metrics from node %s: %s", node.Key.Name, c.ErrorText(ctx, err)))
				return
			}
			addRequests(routes, &before, &after, elapsed)
		})
	}
	wg.Wait()
	slices.Sort(notices)
	return notices
}

func (c *insideHandler) routerStats(ctx context.Context, node string) (stats routestats.Stats, err error) {
	resp, err := c.RouterOn(ctx, node, &skeinv1.RouterStatusRequest{Stats: true})
	if err == nil && len(resp.GetStats()) > 0 {
		err = json.Unmarshal(resp.GetStats(), &stats)
	}
	return stats, err
}

// addRequests adds the requests that one router has finished between two samples.
func addRequests(routes map[routeID]*routeUsage, before, after *routestats.Stats, elapsed time.Duration) {
	earlier := map[routeID]routestats.Route{}
	for i := range before.Routes {
		earlier[routeOf(&before.Routes[i])] = before.Routes[i]
	}
	for i := range after.Routes {
		now := &after.Routes[i]
		u := routes[routeOf(now)]
		old := earlier[routeOf(now)]
		if u == nil {
			continue
		}
		if !before.Started.Equal(after.Started) || old.Started() > now.Started() { // the counters were reset
			old = routestats.Route{}
		}
		for code, total := range now.Requests {
			n := total - min(total, old.Requests[code])
			u.finished += n
			u.perSecond = u.perSecond + float64(n)/elapsed.Seconds()
			switch code / 100 {
			case 4:
				u.clientErrors += n
			case 5:
				u.serverErrors += n
			}
		}
		for i, total := range now.Latency {
			u.latency[i] += total - min(total, old.Latency[i])
		}
		u.active += now.Active
	}
}

func (id routeID) cells() []string {
	return []string{id.namespace, id.ingress, cmp.Or(id.host, "*"), cmp.Or(id.path, "(default)"), cmp.Or(id.service, "<none>")}
}

func (u *routeUsage) cells() []string {
	active := strconv.FormatInt(u.active, 10)
	if u.finished == 0 {
		return []string{"0.0", "-", "-", "-", "-", active}
	}
	percent := func(n uint64) string { return fmt.Sprintf("%.1f%%", 100*float64(n)/float64(u.finished)) }
	return []string{fmt.Sprintf("%.1f", u.perSecond), percent(u.clientErrors), percent(u.serverErrors), u.quantile(0.5), u.quantile(0.99), active}
}

// quantile estimates a latency by interpolating within its bucket, as Prometheus does.
func (u *routeUsage) quantile(q float64) string {
	rank := q * float64(u.finished)
	var lower time.Duration
	for i, upper := range routestats.LatencyBuckets {
		n := float64(u.latency[i])
		if rank <= n {
			return fmt.Sprintf("%.1fms", 1000*(lower.Seconds()+(upper-lower).Seconds()*rank/n))
		}
		rank -= n
		lower = upper
	}
	return ">" + lower.String()
}
