package api_test

import (
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/apitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// The admin of a namespace may replace its data, but may not restore cluster backups.
func TestStagedRestoreNeedsBothPermissionsOfRestore(t *testing.T) {
	u := newShopUser(apitest.New(t), "admin")
	client := skeinv1connect.NewStagedRestoreServiceClient(u.w.Dial(u.w.Server.ClientHandler(), u.token))

	// Both requests name a node that does not exist, so a permitted call fails with NotFound.
	check := func(namespace string, want connect.Code) {
		t.Helper()
		call, err := client.RunRestore(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		groups := []*skeinv1.RestoreGroup{
			{Namespace: "shop", Claims: []string{"first"}, Node: "missing"},
			{Namespace: namespace, Claims: []string{"second"}, Node: "missing"},
		}
		_ = call.Send(&skeinv1.RunRestoreRequest{Start: &skeinv1.RunRestoreStart{Groups: groups}}) // the response carries the error
		if err := apitest.ErrorOf(call.Receive()); connect.CodeOf(err) != want {
			t.Errorf("RunRestore in %s: got %v, want %v", namespace, err, want)
		}

		stream, err := client.StageGroup(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		target := &skeinv1.StageTarget{Namespace: namespace, Node: "missing"}
		_ = stream.Send(&skeinv1.StageGroupRequest{Start: &skeinv1.StageGroupStart{Target: target}}) // the response carries the error
		if err := apitest.ErrorOf(stream.CloseAndReceive()); connect.CodeOf(err) != want {
			t.Errorf("StageGroup in %s: got %v, want %v", namespace, err, want)
		}
	}

	check("shop", connect.CodePermissionDenied)

	const rule = "{apiGroups: [skein.dev], resources: [clusterbackups], verbs: [create]}"
	u.w.MustApply(roleWith("ClusterRole", "restorer", rule) + bind("", "ClusterRole", "restorer", "skein:token:"+u.id))
	check("shop", connect.CodeNotFound)
	check("bank", connect.CodePermissionDenied)
}
