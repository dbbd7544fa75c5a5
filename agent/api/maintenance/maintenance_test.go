package maintenance_test

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/maintenance"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// idleHost only reports. Its other methods panic.
type idleHost struct{ maintenance.Host }

func (idleHost) Inspect(context.Context, *skeinv1.InspectHostRequest) (*skeinv1.HostReport, error) {
	return &skeinv1.HostReport{Node: "n1"}, nil
}

func newWorld(t *testing.T) (*apitest.World, skeinv1connect.MaintenanceServiceClient) {
	w := apitest.New(t)
	w.Server.Maintenance.Host = idleHost{}
	node, _ := w.Backend.Node("n1")
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	w.Put(node)
	return w, skeinv1connect.NewMaintenanceServiceClient(w.Dial(w.Server.SocketHandler(), ""))
}

func TestOnlyAdministratorsChangeHosts(t *testing.T) {
	w, _ := newWorld(t)
	w.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")
	ctx := t.Context()
	for _, req := range []*skeinv1.CreateTokenRequest{{Role: "view"}, {Role: "edit"}, {Role: "admin", Namespace: "shop"}, {Role: "admin"}} {
		token, err := w.Root.CreateToken(ctx, req)
		if err != nil {
			t.Fatal(err)
		}
		c := skeinv1connect.NewMaintenanceServiceClient(w.Dial(w.Server.ClientHandler(), token.GetToken()))
		upload, _ := c.UploadPackage(ctx)
		upload.Send(&skeinv1.UploadPackageRequest{})
		for name, err := range map[string]error{
			"UploadPackage":          apitest.ErrorOf(upload.CloseAndReceive()),
			"StartUpgrade":           apitest.ErrorOf(c.StartUpgrade(ctx, &skeinv1.StartUpgradeRequest{})),
			"ReplaceMirrorProcesses": apitest.ErrorOf(c.ReplaceMirrorProcesses(ctx, &skeinv1.ReplaceMirrorProcessesRequest{})),
			"AbortUpgrade":           apitest.ErrorOf(c.AbortUpgrade(ctx, &skeinv1.AbortOperationRequest{})),
			"StartReboot":            apitest.ErrorOf(c.StartReboot(ctx, &skeinv1.StartRebootRequest{})),
			"AbortReboot":            apitest.ErrorOf(c.AbortReboot(ctx, &skeinv1.AbortOperationRequest{})),
			"SetRebootWindow":        apitest.ErrorOf(c.SetRebootWindow(ctx, &skeinv1.SetRebootWindowRequest{})),
		} {
			if denied := connect.CodeOf(err) == connect.CodePermissionDenied; denied != (req.GetRole() != "admin" || req.GetNamespace() != "") {
				t.Errorf("%s with %v: %v", name, req, err)
			}
		}
	}
}

func TestOnlyVotersCommandHosts(t *testing.T) {
	w, _ := newWorld(t)
	peer := skeinv1connect.NewMaintenancePeerServiceClient(w.Dial(w.Server.NodeHandler(), ""))
	for _, err := range []error{
		apitest.ErrorOf(peer.InspectHost(t.Context(), &skeinv1.InspectHostRequest{NewTicket: true})),
		apitest.ErrorOf(peer.CommandHost(t.Context(), &skeinv1.HostCommand{})),
	} {
		if connect.CodeOf(err) != connect.CodePermissionDenied {
			t.Errorf("got %v, want a denial", err)
		}
	}
}

func TestStartReboot(t *testing.T) {
	_, c := newWorld(t)
	start := func(req *skeinv1.StartRebootRequest, want string) {
		t.Helper()
		resp, err := c.StartReboot(t.Context(), req)
		if got := fmt.Sprint(err, resp.GetOperation().GetId(), resp.GetWarnings()); !strings.Contains(got, want) {
			t.Errorf("StartReboot(%v) = %s, want %s", req, got, want)
		}
	}
	start(&skeinv1.StartRebootRequest{Id: "a", Nodes: []string{"n9"}}, "not found")
	start(&skeinv1.StartRebootRequest{Id: "a", TimeoutSeconds: -1}, "the timeout")
	start(&skeinv1.StartRebootRequest{Id: "dry", DryRun: true}, "all applications and the API are down")
	start(&skeinv1.StartRebootRequest{Id: "first"}, "first")
	start(&skeinv1.StartRebootRequest{Id: "first"}, "first") // the response was lost
	start(&skeinv1.StartRebootRequest{Id: "second"}, "a cluster reboot is in progress")
}

func TestSetRebootWindow(t *testing.T) {
	_, c := newWorld(t)
	for _, tt := range []struct {
		req  *skeinv1.SetRebootWindowRequest
		want string
	}{
		{&skeinv1.SetRebootWindowRequest{}, ""},
		{&skeinv1.SetRebootWindowRequest{Window: "sat  03:00-05:00"}, "sat 03:00-05:00"},
		{&skeinv1.SetRebootWindowRequest{Window: "sun 03:00-05:00"}, "sun 03:00-05:00"},
		{&skeinv1.SetRebootWindowRequest{Window: "never"}, "sun 03:00-05:00"},
		{&skeinv1.SetRebootWindowRequest{DryRun: true}, "sun 03:00-05:00"},
		{&skeinv1.SetRebootWindowRequest{}, ""},
	} {
		_, err := c.SetRebootWindow(t.Context(), tt.req)
		if got, _ := c.GetOperation(t.Context(), &skeinv1.GetOperationRequest{}); got.GetWindow() != tt.want || (err != nil) != (tt.req.GetWindow() == "never") {
			t.Errorf("after %v: got %v and error %v", tt.req, got, err)
		}
	}
}

func TestRebootWaitsForVolumes(t *testing.T) {
	w, _ := newWorld(t)
	w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2", UID: "n2"}})
	w.Backend.Cfg.Peers = noNetwork{}
	mirror := func(inSync bool) storage.VolumeState {
		members := []mirrorstate.Member{{Image: "a", Node: "n1", InSync: true}, {Image: "b", Node: "n2", InSync: inSync}}
		return storage.VolumeState{Mirror: &storage.MirrorState{Record: mirrorstate.Record{Primary: "a", Members: members}}}
	}
	replica := func(at time.Time) storage.VolumeState {
		return storage.VolumeState{Replicas: []storage.VolumeReplica{{Node: "n2", At: at}}}
	}
	for name, tt := range map[string]struct {
		state  storage.VolumeState
		blocks bool
	}{
		"mirror in sync":       {mirror(true), false},
		"stale mirror":         {mirror(false), true},
		"recent replica":       {replica(time.Now()), false},
		"old replica":          {replica(time.Now().Add(-2 * time.Hour)), true},
		"incomplete replica":   {replica(time.Time{}), true},
		"no room for replicas": {storage.VolumeState{}, false},
	} {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
		v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v"}.Object()
		storage.SetOwnership(v, storage.Ownership{Generation: 1, Mirrored: tt.state.Mirror != nil})
		storage.BindClaim(claim, v)
		tt.state.Name = v.Name
		tt.state.UID = "s"
		tt.state.VolumeUID = v.UID
		for _, obj := range []object.Object{v, claim, &tt.state} {
			w.Put(obj)
		}
		o, err := w.Server.Maintenance.Observe(t.Context(), &cluster.Operation{Spec: cluster.OperationSpec{Type: cluster.OperationReboot}})
		if err != nil || (o.Volumes != "") != tt.blocks {
			t.Errorf("%s: got %+v, %v", name, o, err)
		}
	}
}

func TestRebootWaitsForTheProvidersRoute(t *testing.T) {
	w, _ := newWorld(t)
	addr := netip.MustParseAddr("203.0.113.7")
	op := &cluster.Operation{Spec: cluster.OperationSpec{Type: cluster.OperationReboot}}
	op.Status.Nodes = []cluster.NodeProgress{{Name: "n1", State: cluster.NodeDraining}}
	for routedTo, blocks := range map[string]bool{"n1": true, "n2": false} {
		w.Put(&object.AddressPool{
			ObjectMeta: metav1.ObjectMeta{Name: "public", UID: "pool"},
			Spec:       networking.AddressPoolSpec{Provider: &networking.AddressProvider{Type: networking.ProviderProgram}},
			Status: networking.AddressPoolStatus{
				Uses: []object.AddressUse{{Address: addr, Node: "n2"}}, Routes: []networking.AddressRoute{{Address: addr, Node: routedTo}},
			},
		})
		if o, err := w.Server.Maintenance.Observe(t.Context(), op); err != nil || (o.Nodes["n1"].Moving != "") != blocks {
			t.Errorf("routed to %s: got %+v, %v", routedTo, o, err)
		}
	}
}

// noNetwork fails all calls to other nodes.
type noNetwork struct{ apitest.NoPeers }

func (n noNetwork) Transport() http.RoundTripper { return n }

func (noNetwork) RoundTrip(*http.Request) (*http.Response, error) { return nil, http.ErrServerClosed }
