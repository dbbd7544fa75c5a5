package maintenance

import (
	"context"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/maintenance"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/store"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// StartReboot starts to reboot the named nodes, or all.
func (s *Server) StartReboot(ctx context.Context, req *skeinv1.StartRebootRequest) (*skeinv1.OperationResponse, error) {
	timeout, err := duration("the timeout", req.GetTimeoutSeconds())
	if err != nil {
		return nil, err
	}
	spec := cluster.OperationSpec{ID: req.GetId(), Type: cluster.OperationReboot, Timeout: timeout}
	return s.start(ctx, &spec, store.Options{DryRun: req.GetDryRun()}, func(p *plan) error {
		requested := req.GetNodes()
		if len(requested) == 0 {
			requested = p.Names()
		}
		var names []string
		for _, name := range requested {
			switch n, member := p.Nodes[name]; {
			case !member:
				return backend.NoSuchObject(&skeinv1.ObjectRef{Kind: "node", Name: name})
			case n.Report.GetRebootRefusal() != "":
				return refusal("reboot that host by hand", "node %s cannot reboot its host: %s", name, n.Report.GetRebootRefusal())
			case !slices.Contains(names, name):
				names = append(names, name)
			}
		}
		p.op = maintenance.NewOperation(spec, names, p.Observation)
		p.warnings = smallClusterWarnings(len(p.Nodes))
		return nil
	})
}

func smallClusterWarnings(nodes int) []string {
	switch nodes {
	case 1:
		return []string{"the cluster has one node, so all applications and the API are down while it reboots"}
	case 2:
		return []string{"the cluster has two nodes, so one runs everything while the other reboots, and no failure is tolerated; " +
			"applications with a volume on the rebooting node are down until it returns"}
	}
	return nil
}

// SetRebootWindow sets or removes the maintenance window.
func (s *Server) SetRebootWindow(ctx context.Context, req *skeinv1.SetRebootWindowRequest) (*skeinv1.OperationResponse, error) {
	if err := s.requireLeader(); err != nil {
		return nil, err
	}
	resp := &skeinv1.OperationResponse{Window: strings.Join(strings.Fields(req.GetWindow()), " ")}
	change := store.Change{Key: object.RebootWindowKey(), Delete: &store.DeleteOptions{Direct: true}}
	if resp.GetWindow() != "" {
		if len(resp.GetWindow()) > maxNameLength {
			return nil, backend.BadRequest("the window is too long")
		}
		window, err := cluster.ParseWindow(resp.GetWindow())
		if err != nil {
			return nil, backend.BadRequest(`invalid window: %v; an example is "sat,sun 03:00-05:00 Europe/Berlin"`, err)
		}
		opens, _ := window.Next(s.Cfg.Now())
		resp.WindowOpensUnix = opens.Unix()
		resp.Warnings = s.windowWarnings(ctx)
		change.Delete = nil
		change.Edit = func(live object.Object) (object.Object, error) {
			next, exists := live.(*cluster.RebootWindow)
			if !exists {
				next = &cluster.RebootWindow{ObjectMeta: metav1.ObjectMeta{Name: cluster.RebootWindowName, UID: types.UID(s.Cfg.UID())}}
			}
			next.Window = resp.GetWindow()
			return next, nil
		}
	}
	if _, err := s.Store.Change(ctx, s.Writer(ctx), store.Options{DryRun: req.GetDryRun()}, change); err != nil {
		return nil, err
	}
	return resp, nil
}

func (s *Server) windowWarnings(ctx context.Context) (warnings []string) {
	reports := s.inspectAll(ctx, &skeinv1.InspectHostRequest{})
	for name, report := range reports {
		if report.GetRebootRefusal() != "" {
			warnings = append(warnings, "node "+name+" cannot reboot its host: "+report.GetRebootRefusal())
		}
	}
	slices.Sort(warnings)
	return append(warnings, smallClusterWarnings(len(reports))...)
}
