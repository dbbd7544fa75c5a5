package pathmoves_test

import (
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// dialShop connects with a token that has a role in the namespace shop.
func (w *world) dialShop(role string) *connect.Client {
	w.t.Helper()
	token, err := w.Root.CreateToken(w.t.Context(), &skeinv1.CreateTokenRequest{Role: role, Namespace: "shop"})
	w.check(err)
	return w.Dial(w.Server.ClientHandler(), token.GetToken())
}

func TestUsersMayMountOnlyThePlannedPaths(t *testing.T) {
	w := newWorld(t)
	w.MustApply(w.placement("shop", "data", "data/in", "app.conf:ro"))
	user := skeinv1connect.NewClusterServiceClient(w.dialShop("edit"))
	granted := w.deployment("shop", "new", "data")
	edited := func(old, replacement string) string { return strings.Replace(granted, old, replacement, 1) }

	for _, tt := range []struct{ name, manifest, want string }{
		{"a granted path", granted, ""},
		{"a read-only path", w.deployment("shop", "new", "app.conf:ro"), ""},
		{"writing to it", w.deployment("shop", "new", "app.conf"), "does not allow"},
		{"a parent", w.deployment("shop", "new", "."), "does not allow"},
		{"a child", w.deployment("shop", "new", "data/other"), "does not allow"},
		{"a device", edited("hostPath: {", "hostPath: {type: BlockDevice, "), "does not allow"},
		{"another node", edited("hostname: n1", "hostname: n2"), "differ from the placement"},
		{"a named node", edited("nodeSelector:", "nodeName: n2\n      nodeSelector:"), "does not allow"},
		{"an earlier CLI's workload", edited("compose.skein.dev/placed", "other"), "empty or outdated copy"},
		{"an earlier CLI's claim", `{apiVersion: v1, kind: PersistentVolumeClaim,
  metadata: {name: dir-data, namespace: shop, annotations: {compose.skein.dev/source: "dir:data"}},
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`, "would hold a copy"},
	} {
		_, err := user.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(tt.manifest), Filename: "t.yaml", DryRun: true})
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %q", tt.name, err, tt.want)
		}
	}
}

func TestOnlyClusterAdministratorsChangeAPlacement(t *testing.T) {
	w := newWorld(t)
	ref := &skeinv1.ObjectRef{Kind: "projectplacement", Namespace: "shop", Name: "project"}
	_, wider, _ := strings.Cut(w.placement("shop", "/"), "---\n")

	for _, role := range []string{"edit", "admin"} {
		conn := w.dialShop(role)
		user := skeinv1connect.NewClusterServiceClient(conn)
		if _, err := user.Get(t.Context(), &skeinv1.GetRequest{Kind: "projectplacements", Namespace: "shop"}); err != nil {
			t.Errorf("%s cannot read it: %v", role, err)
		}

		_, applyErr := user.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(wider), Filename: "t.yaml"})
		_, deleteErr := user.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{ref}})
		move := &skeinv1.MovePathsRequest{Namespace: "shop", Paths: []string{w.path("data")}, Id: "1"}
		moveErr := apitest.FirstError(skeinv1connect.NewPathMoveServiceClient(conn).MovePaths(t.Context(), move))
		_, planErr := skeinv1connect.NewPathMoveServiceClient(conn).PlanPathMove(t.Context(), move)
		for verb, err := range map[string]error{"apply": applyErr, "delete": deleteErr, "move": moveErr, "plan": planErr} {
			if connect.CodeOf(err) != connect.CodePermissionDenied {
				t.Errorf("%s as %s: got %v, want a denial", verb, role, err)
			}
		}
	}

	_, err := w.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{ref}})
	w.wantError(err, "uses the placement")
}

func TestNothingMountsAConvertedPath(t *testing.T) {
	w := newWorld(t)
	w.check(w.move(false, "data"))

	_, err := w.Apply(w.deployment("shop", "web", "data"))
	w.wantError(err, "whose data is in persistentvolumeclaim/dir-data")
	_, err = w.Apply(w.placement("blog", "data/in"))
	w.wantError(err, "of project shop")
}

// An undo to a release that mounted the parent passes the same check.
func TestProjectCannotMountTheParentOfAConvertedPath(t *testing.T) {
	w := newWorld(t)
	w.MustApply(w.deployment("shop", "web", "data/in"))
	w.check(w.move(false, "data/in"))

	_, err := w.Apply(w.deployment("shop", "web", "data"))
	w.wantError(err, "which lacks "+w.path("data/in"))
}

func TestConvertedPathsFixTheDirectory(t *testing.T) {
	w := newWorld(t)
	w.check(w.move(false, "data"))

	_, err := w.Apply(strings.ReplaceAll(w.placement("shop", "data"), w.dir, "/srv/elsewhere"))
	w.wantError(err, "cannot be changed while the data of")
}

func TestPlacementOutlastsAMove(t *testing.T) {
	w := newWorld(t)
	result := w.interruptCopy()
	remove := func(kind, name string) error {
		_, err := w.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: kind, Namespace: "shop", Name: name}}})
		return err
	}

	w.check(remove("deployment", "web"))
	w.wantError(remove("projectplacement", "project"), "is running")

	w.startLeader()
	w.check(<-result)
}

func TestClaimOfAReturnedPathCanBeUndeleted(t *testing.T) {
	w := newWorld(t)
	w.MustApply(`{apiVersion: v1, kind: PersistentVolumeClaim,
  metadata: {name: dir-data, namespace: shop, annotations: {compose.skein.dev/source: "dir:data"}},
  spec: {volumeName: pvc-dir-data, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`)
}

func TestRunningProjectGetsNoPlacement(t *testing.T) {
	w := newWorld(t)
	ordinary := strings.Replace(w.deployment("blog", "web"), "compose.skein.dev/placed", "other", 1)
	w.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: blog}}\n---\n" + ordinary)

	_, err := w.Apply(w.placement("blog", "blog"))
	w.wantError(err, "was not applied in place")
}

func TestRestoreKeepsThePlaces(t *testing.T) {
	w := newWorld(t)
	before := w.SaveSnapshot()
	w.check(w.move(false, "."))
	after := w.SaveSnapshot()

	_, err := w.RestoreSnapshot(before, &skeinv1.RestoreSnapshotRequest{})
	w.check(err)
	w.wantMounts("dir-data:", "dir-data:in", "file-app-conf:app.conf")

	fresh := &world{World: apitest.Start(t), t: t, dir: w.dir}
	_, err = fresh.RestoreSnapshot(after, &skeinv1.RestoreSnapshotRequest{})
	w.check(err)
	fresh.wantMounts("dir-data:", "dir-data:in", "file-app-conf:app.conf")
	if p, _ := object.PlacementOf(fresh.Consensus.Store(), "shop"); p == nil || len(p.Status.Volumes) != 2 || p.Status.Move != nil {
		t.Errorf("restored the placement %+v", p)
	}
}

func TestNewPlacementStartsWithItsInitialVolumes(t *testing.T) {
	w := newWorld(t)
	withClaim := func(claim string) string {
		initial := "initialVolumes: [{path: " + w.path("wiki") + ", claim: " + claim + "}], paths:"
		return strings.Replace(w.placement("wiki", "wiki"), "paths:", initial, 1)
	}
	w.MustApply(withClaim("first"))
	w.MustApply(withClaim("later"))

	p, err := object.PlacementOf(w.Consensus.Store(), "wiki")
	w.check(err)
	if v, _ := p.Status.VolumeOf(w.path("wiki")); v.Claim != "first" {
		t.Errorf("the path is in the claim %q, want the one that the placement was created with", v.Claim)
	}
}
