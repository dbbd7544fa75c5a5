package api_test

import (
	"maps"
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func TestRolePermissions(t *testing.T) {
	w := apitest.New(t)
	if _, err := w.Apply(apitest.WebManifest); err != nil {
		t.Fatal(err)
	}
	web := &skeinv1.ObjectRef{Kind: "deploy", Name: "web"}
	missing := "nothing has this name" // authorized callers get an error other than PermissionDenied
	calls := map[string]roleCall{
		"Version": {role: backend.RoleNone, call: func(c clients) error { return apitest.ErrorOf(c.Version(t.Context(), &skeinv1.VersionRequest{})) }},
		"Get":     {role: backend.RoleView, call: func(c clients) error { return apitest.ErrorOf(c.Get(t.Context(), &skeinv1.GetRequest{Kind: "pods"})) }},
		"Status":  {role: backend.RoleView, call: func(c clients) error { return apitest.ErrorOf(c.Status(t.Context(), &skeinv1.StatusRequest{})) }},
		"Patch dry run": {role: backend.RoleEdit, call: func(c clients) error {
			return apitest.ErrorOf(c.Patch(t.Context(), &skeinv1.PatchRequest{DryRun: &skeinv1.PatchRequest{Object: web, MergePatch: []byte(`{"spec":{"replicas":2}}`)}}))
		}},
		"Describe": {role: backend.RoleView, call: func(c clients) error {
			return apitest.ErrorOf(c.Describe(t.Context(), &skeinv1.DescribeRequest{Object: web}))
		}},
		"Watch": {role: backend.RoleView, call: func(c clients) error {
			return apitest.FirstError(c.Watch(t.Context(), &skeinv1.GetRequest{Kind: "pods"}))
		}},
		"Await": {role: backend.RoleView, fail: true, call: func(c clients) error {
			return apitest.FirstError(c.Await(t.Context(), &skeinv1.AwaitRequest{Object: &skeinv1.ObjectRef{Kind: "deploy", Name: missing}}))
		}},
		"Logs": {role: backend.RoleView, fail: true, call: func(c clients) error {
			return apitest.FirstError(c.Logs(t.Context(), &skeinv1.LogsRequest{Objects: []*skeinv1.ObjectRef{{Kind: "pod", Name: missing}}}))
		}},
		"Apply": {role: backend.RoleEdit, call: func(c clients) error {
			return apitest.ErrorOf(c.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(apitest.WebManifest), DryRun: true}))
		}},
		"Patch": {role: backend.RoleEdit, call: func(c clients) error {
			return apitest.ErrorOf(c.Patch(t.Context(), &skeinv1.PatchRequest{Object: web, MergePatch: []byte(`{"spec":{"replicas":2}}`)}))
		}},
		"Patch node": {role: backend.RoleAdmin, call: func(c clients) error {
			return apitest.ErrorOf(c.Patch(t.Context(), &skeinv1.PatchRequest{Object: &skeinv1.ObjectRef{Kind: "node", Name: "n1"}, MergePatch: []byte(`{"spec":{"unschedulable":true}}`)}))
		}},
		"Delete": {role: backend.RoleEdit, fail: true, call: func(c clients) error {
			return apitest.ErrorOf(c.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "pod", Name: missing}}}))
		}},
		"Exec": {role: backend.RoleEdit, fail: true, call: func(c clients) error {
			stream, err := c.Exec(t.Context())
			if err == nil {
				_ = stream.Send(&skeinv1.ExecRequest{Message: &skeinv1.ExecRequest_Start{Start: &skeinv1.ExecStart{
					Pod: &skeinv1.ObjectRef{Kind: "pod", Name: missing}, Command: []string{"id"},
				}}}) // the response carries the error
				_ = stream.CloseSend()
			}
			return apitest.FirstError(stream, err)
		}},
		"ImportImage": {role: backend.RoleEdit, fail: true, call: func(c clients) error {
			stream, err := c.ImportImage(t.Context())
			if err != nil {
				return err
			}
			return apitest.ErrorOf(stream.CloseAndReceive())
		}},
		"Drain": {role: backend.RoleAdmin, fail: true, call: func(c clients) error {
			return apitest.FirstError(c.Drain(t.Context(), &skeinv1.DrainRequest{Node: missing}))
		}},
		"RemoveNode": {role: backend.RoleAdmin, fail: true, call: func(c clients) error {
			return apitest.ErrorOf(c.RemoveNode(t.Context(), &skeinv1.RemoveNodeRequest{Node: missing}))
		}},
		"CreateToken": {role: backend.RoleAdmin, call: func(c clients) error {
			return apitest.ErrorOf(c.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{}))
		}},
		"ListTokens": {role: backend.RoleAdmin, call: func(c clients) error {
			return apitest.ErrorOf(c.ListTokens(t.Context(), &skeinv1.ListTokensRequest{}))
		}},
		"RevokeToken": {role: backend.RoleAdmin, fail: true, call: func(c clients) error {
			return apitest.ErrorOf(c.RevokeToken(t.Context(), &skeinv1.RevokeTokenRequest{Id: missing}))
		}},
		"ReviewAccess": {role: backend.RoleMetrics, call: func(c clients) error {
			return apitest.ErrorOf(c.ReviewAccess(t.Context(), &skeinv1.ReviewAccessRequest{Verb: "create", Kind: "deploy"}))
		}},
		"SaveSnapshot": {role: backend.RoleAdmin, call: func(c clients) error {
			return apitest.FirstError(c.SaveSnapshot(t.Context(), &skeinv1.SaveSnapshotRequest{}))
		}},
		"RestoreSnapshot": {role: backend.RoleAdmin, fail: true, call: func(c clients) error {
			stream, err := c.RestoreSnapshot(t.Context())
			if err != nil {
				return err
			}
			return apitest.ErrorOf(stream.CloseAndReceive())
		}},
	}
	maps.Copy(calls, insideCalls(t))
	maps.Copy(calls, imageCalls(t))
	maps.Copy(calls, rolloutCalls(t))
	maps.Copy(calls, volumeSnapshotCalls(t))
	calls["ListVolumes"] = roleCall{role: backend.RoleView, call: func(c clients) error {
		return apitest.ErrorOf(c.ListVolumes(t.Context(), &skeinv1.ListVolumesRequest{}))
	}}
	calls["RemoveVolumes"] = roleCall{role: backend.RoleEdit, fail: true, call: func(c clients) error {
		return apitest.ErrorOf(c.RemoveVolumes(t.Context(), &skeinv1.RemoveVolumesRequest{Claims: []string{"nothing"}}))
	}}
	calls["RemoveRemains"] = roleCall{role: backend.RoleEdit, fail: true, call: func(c clients) error {
		return apitest.ErrorOf(c.RemoveRemains(t.Context(), &skeinv1.RemoveRemainsRequest{Claim: missing, Node: "n2"}))
	}}
	calls["SaveVolume"] = roleCall{role: backend.RoleEdit, fail: true, call: func(c clients) error {
		return apitest.FirstError(c.SaveVolume(t.Context(), &skeinv1.SaveVolumeRequest{Claim: missing}))
	}}
	calls["ReadSnapshot"] = roleCall{role: backend.RoleEdit, fail: true, call: func(c clients) error {
		return apitest.FirstError(c.ReadSnapshot(t.Context(), &skeinv1.ReadSnapshotRequest{Claim: missing, Snapshot: missing, Path: "."}))
	}}
	calls["ListSnapshotFiles"] = roleCall{role: backend.RoleEdit, fail: true, call: func(c clients) error {
		return apitest.ErrorOf(c.ListSnapshotFiles(t.Context(), &skeinv1.ReadSnapshotRequest{Claim: missing, Snapshot: missing}))
	}}
	calls["RestoreVolume"] = roleCall{role: backend.RoleEdit, fail: true, call: func(c clients) error {
		stream, err := c.RestoreVolume(t.Context())
		if err != nil {
			return err
		}
		_ = stream.Send(&skeinv1.RestoreVolumeRequest{}) // the response carries the error
		return apitest.ErrorOf(stream.CloseAndReceive())
	}}
	calls["GetRestoreProgress"] = roleCall{role: backend.RoleEdit, call: func(c clients) error {
		return apitest.ErrorOf(c.GetRestoreProgress(t.Context(), &skeinv1.GetRestoreProgressRequest{Claim: missing}))
	}}
	calls["GetBackupProgress"] = roleCall{role: backend.RoleEdit, fail: true, call: func(c clients) error {
		return apitest.ErrorOf(c.GetBackupProgress(t.Context(), &skeinv1.GetBackupProgressRequest{Claim: missing}))
	}}
	calls["RunBackup"] = roleCall{role: backend.RoleEdit, fail: true, call: func(c clients) error {
		return apitest.ErrorOf(c.RunBackup(t.Context(), &skeinv1.RunBackupRequest{Claim: missing}))
	}}
	calls["ListBackups"] = roleCall{role: backend.RoleView, fail: true, call: func(c clients) error {
		return apitest.ErrorOf(c.ListBackups(t.Context(), &skeinv1.ListBackupsRequest{Claim: missing}))
	}}
	calls["VerifyBackup"] = roleCall{role: backend.RoleEdit, fail: true, call: func(c clients) error {
		stream, err := c.VerifyBackup(t.Context())
		if err != nil {
			return err
		}
		_ = stream.Send(&skeinv1.VerifyBackupRequest{}) // CloseAndReceive returns the error
		return apitest.ErrorOf(stream.CloseAndReceive())
	}}
	calls["CopyVolume"] = roleCall{role: backend.RoleEdit, fail: true, call: func(c clients) error {
		return apitest.FirstError(c.CopyVolume(t.Context(), &skeinv1.CopyVolumeRequest{Claim: missing}))
	}}
	calls["MoveVolume"] = roleCall{role: backend.RoleAdmin, fail: true, call: func(c clients) error {
		return apitest.FirstError(c.MoveVolume(t.Context(), &skeinv1.MoveVolumeRequest{Claim: missing}))
	}}
	calls["ConvertVolume"] = roleCall{role: backend.RoleAdmin, fail: true, call: func(c clients) error {
		return apitest.FirstError(c.ConvertVolume(t.Context(), &skeinv1.ConvertVolumeRequest{Claim: missing}))
	}}
	calls["FailoverVolume"] = roleCall{role: backend.RoleAdmin, fail: true, call: func(c clients) error {
		return apitest.ErrorOf(c.FailoverVolume(t.Context(), &skeinv1.FailoverVolumeRequest{Claim: missing}))
	}}
	calls["Explain"] = roleCall{role: backend.RoleView, call: func(c clients) error {
		return apitest.ErrorOf(c.Explain(t.Context(), &skeinv1.ExplainRequest{Object: web}))
	}}
	calls["CheckSites"] = roleCall{role: backend.RoleView, call: func(c clients) error {
		return apitest.ErrorOf(c.CheckSites(t.Context(), &skeinv1.CheckSitesRequest{Url: "https://shop.test/"}))
	}}
	calls["ListRouters"] = roleCall{role: backend.RoleView, call: func(c clients) error {
		return apitest.ErrorOf(c.ListRouters(t.Context(), &skeinv1.ListRoutersRequest{}))
	}}
	calls["PredictFailover"] = roleCall{role: backend.RoleView, call: func(c clients) error {
		return apitest.ErrorOf(c.PredictFailover(t.Context(), &skeinv1.PredictFailoverRequest{}))
	}}
	calls["Rebalance"] = roleCall{role: backend.RoleEdit, fail: true, call: func(c clients) error {
		return apitest.FirstError(c.Rebalance(t.Context(), &skeinv1.RebalanceRequest{Namespace: "missing"}))
	}}
	calls["AuditLog"] = roleCall{role: backend.RoleAdmin, call: func(c clients) error {
		return apitest.ErrorOf(c.AuditLog(t.Context(), &skeinv1.AuditLogRequest{}))
	}}
	calls["ActivateBindings"] = roleCall{role: backend.RoleAdmin, call: func(c clients) error {
		return apitest.ErrorOf(c.ActivateBindings(t.Context(), &skeinv1.ActivateBindingsRequest{}))
	}}
	calls["ListCustomKinds"] = roleCall{role: backend.RoleMetrics, call: func(c clients) error {
		return apitest.ErrorOf(c.ListCustomKinds(t.Context(), &skeinv1.ListCustomKindsRequest{}))
	}}
	calls["ExplainFields"] = roleCall{role: backend.RoleMetrics, call: func(c clients) error {
		return apitest.ErrorOf(c.ExplainFields(t.Context(), &skeinv1.ExplainFieldsRequest{Path: "pod.spec"}))
	}}
	for _, service := range []protoreflect.ServiceDescriptor{
		skeinv1.File_skein_v1_cluster_proto.Services().ByName("ClusterService"), skeinv1.File_skein_v1_inside_proto.Services().ByName("InsideService"),
		skeinv1.File_skein_v1_image_proto.Services().ByName("ImageService"), skeinv1.File_skein_v1_explain_proto.Services().ByName("ExplainService"),
		skeinv1.File_skein_v1_rollout_proto.Services().ByName("RolloutService"), skeinv1.File_skein_v1_storage_proto.Services().ByName("StorageService"),
		skeinv1.File_skein_v1_volumebackup_proto.Services().ByName("VolumeBackupService"),
		skeinv1.File_skein_v1_volumesnapshotread_proto.Services().ByName("VolumeSnapshotReadService"),
		skeinv1.File_skein_v1_volume_proto.Services().ByName("VolumeService"),
		skeinv1.File_skein_v1_volumesnapshot_proto.Services().ByName("VolumeSnapshotService"),
	} {
		for i := range service.Methods().Len() {
			if _, tried := calls[string(service.Methods().Get(i).Name())]; !tried {
				t.Errorf("%s is not covered by this test", service.Methods().Get(i).Name())
			}
		}
	}
	for _, role := range []backend.Role{backend.RoleNone, backend.RoleMetrics, backend.RoleView, backend.RoleEdit, backend.RoleAdmin} {
		token := ""
		if role > backend.RoleNone {
			created, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: role.String()})
			if err != nil {
				t.Fatal(err)
			}
			token = created.GetToken()
		}
		conn := w.Dial(w.Server.ClientHandler(), token)
		client := clients{
			skeinv1connect.NewClusterServiceClient(conn), skeinv1connect.NewInsideServiceClient(conn), skeinv1connect.NewImageServiceClient(conn),
			skeinv1connect.NewRolloutServiceClient(conn), skeinv1connect.NewExplainServiceClient(conn), skeinv1connect.NewStorageServiceClient(conn),
			skeinv1connect.NewVolumeBackupServiceClient(conn),
			skeinv1connect.NewVolumeServiceClient(conn), skeinv1connect.NewPlacementServiceClient(conn),
			skeinv1connect.NewVolumeSnapshotServiceClient(conn),
			skeinv1connect.NewVolumeSnapshotReadServiceClient(conn),
		}
		for name, c := range calls {
			err := c.call(client)
			code := connect.CodeOf(err)
			switch {
			case role == backend.RoleNone && code != connect.CodeUnauthenticated:
				t.Errorf("%s without a token: got %v, want Unauthenticated", name, err)
			case role == backend.RoleNone:
			case role < c.role:
				apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
			case c.fail && (err == nil || code == connect.CodePermissionDenied || code == connect.CodeUnauthenticated),
				!c.fail && err != nil:
				t.Errorf("%s as %s: unexpected result for an authorized caller: %v", name, role, err)
			}
		}
	}
}

type clients struct {
	skeinv1connect.ClusterServiceClient
	skeinv1connect.InsideServiceClient
	skeinv1connect.ImageServiceClient
	skeinv1connect.RolloutServiceClient
	skeinv1connect.ExplainServiceClient
	skeinv1connect.StorageServiceClient
	skeinv1connect.VolumeBackupServiceClient
	skeinv1connect.VolumeServiceClient
	skeinv1connect.PlacementServiceClient
	skeinv1connect.VolumeSnapshotServiceClient
	skeinv1connect.VolumeSnapshotReadServiceClient
}

// roleCall is a call and the role it requires. If fail is set, the call fails even for callers who
// have that role.
type roleCall struct {
	role backend.Role
	fail bool
	call func(c clients) error
}

// insideCalls returns the calls of InsideService.
func insideCalls(t *testing.T) map[string]roleCall {
	missing := &skeinv1.ObjectRef{Kind: "pod", Name: "nothing has this name"}
	return map[string]roleCall{
		"Attach": {role: backend.RoleEdit, fail: true, call: func(c clients) error {
			stream, err := c.Attach(t.Context())
			if err == nil {
				_ = stream.Send(&skeinv1.AttachRequest{Message: &skeinv1.AttachRequest_Start{Start: &skeinv1.AttachStart{Pod: missing}}}) // the response carries the error
				_ = stream.CloseSend()
			}
			return apitest.FirstError(stream, err)
		}},
		"Debug": {role: backend.RoleAdmin, fail: true, call: func(c clients) error {
			return apitest.ErrorOf(c.Debug(t.Context(), &skeinv1.DebugRequest{Pod: missing, Image: "tools"}))
		}},
		"CopyOut": {role: backend.RoleEdit, fail: true, call: func(c clients) error {
			return apitest.FirstError(c.CopyOut(t.Context(), &skeinv1.CopyOutRequest{Pod: missing, Path: "/"}))
		}},
		"CopyIn": {role: backend.RoleEdit, fail: true, call: func(c clients) error {
			stream, err := c.CopyIn(t.Context())
			if err != nil {
				return err
			}
			_ = stream.Send(&skeinv1.CopyInRequest{Start: &skeinv1.CopyInStart{Pod: missing, Path: "/"}}) // the response carries the error
			return apitest.ErrorOf(stream.CloseAndReceive())
		}},
		"PortForward": {role: backend.RoleEdit, fail: true, call: func(c clients) error {
			stream, err := c.PortForward(t.Context())
			if err == nil {
				_ = stream.Send(&skeinv1.PortForwardRequest{Pod: missing, Port: 80}) // the response carries the error
				_ = stream.CloseSend()
			}
			return apitest.FirstError(stream, err)
		}},
		"Doctor": {role: backend.RoleView, call: func(c clients) error {
			return apitest.ErrorOf(c.Doctor(t.Context(), &skeinv1.DoctorRequest{}))
		}},
		"UsageHistory": {role: backend.RoleView, call: func(c clients) error {
			return apitest.ErrorOf(c.UsageHistory(t.Context(), &skeinv1.UsageHistoryRequest{Object: &skeinv1.ObjectRef{Kind: "deployment", Name: "web"}}))
		}},
		"Top": {role: backend.RoleView, call: func(c clients) error {
			return apitest.ErrorOf(c.Top(t.Context(), &skeinv1.TopRequest{Kind: "nodes"}))
		}},
	}
}

func imageCalls(t *testing.T) map[string]roleCall {
	return map[string]roleCall{
		"ListImages": {role: backend.RoleView, call: func(c clients) error {
			return apitest.ErrorOf(c.ListImages(t.Context(), &skeinv1.ListImagesRequest{}))
		}},
		"PullImage": {role: backend.RoleEdit, call: func(c clients) error {
			return apitest.FirstError(c.PullImage(t.Context(), &skeinv1.PullImageRequest{Reference: "web:1", Nodes: []string{"n1"}}))
		}},
		"PushImage": {role: backend.RoleEdit, fail: true, call: func(c clients) error {
			stream, err := c.PushImage(t.Context())
			if err == nil {
				_ = stream.Send(&skeinv1.PushImageRequest{}) // the response carries the error
				_ = stream.CloseSend()
			}
			return apitest.FirstError(stream, err)
		}},
		"RemoveImage": {role: backend.RoleEdit, fail: true, call: func(c clients) error {
			return apitest.ErrorOf(c.RemoveImage(t.Context(), &skeinv1.RemoveImageRequest{Reference: "web:1"}))
		}},
		"ExpireImages": {role: backend.RoleEdit, fail: true, call: func(c clients) error {
			return apitest.ErrorOf(c.ExpireImages(t.Context(), &skeinv1.ExpireImagesRequest{Repository: "web", Clear: true}))
		}},
		"InspectImage": {role: backend.RoleEdit, fail: true, call: func(c clients) error {
			return apitest.ErrorOf(c.InspectImage(t.Context(), &skeinv1.InspectImageRequest{Reference: "web:1"}))
		}},
		"PruneImages": {role: backend.RoleEdit, call: func(c clients) error {
			return apitest.ErrorOf(c.PruneImages(t.Context(), &skeinv1.PruneImagesRequest{}))
		}},
	}
}

// rolloutCalls returns the calls of RolloutService.
func rolloutCalls(t *testing.T) map[string]roleCall {
	web := &skeinv1.ObjectRef{Kind: "deploy", Name: "web"}
	return map[string]roleCall{
		"RolloutStatus": {role: backend.RoleView, call: func(c clients) error {
			return apitest.ErrorOf(c.RolloutStatus(t.Context(), &skeinv1.RolloutStatusRequest{Object: web}))
		}},
		"RolloutHistory": {role: backend.RoleView, call: func(c clients) error {
			return apitest.ErrorOf(c.RolloutHistory(t.Context(), &skeinv1.RolloutHistoryRequest{Object: web}))
		}},
		"ListReleases": {role: backend.RoleView, call: func(c clients) error {
			return apitest.ErrorOf(c.ListReleases(t.Context(), &skeinv1.ListReleasesRequest{}))
		}},
		"AwaitUndo": {role: backend.RoleView, call: func(c clients) error {
			return apitest.FirstError(c.AwaitUndo(t.Context(), &skeinv1.AwaitUndoRequest{Id: "unknown"}))
		}},
		"RecordRelease": {role: backend.RoleEdit, fail: true, call: func(c clients) error {
			return apitest.ErrorOf(c.RecordRelease(t.Context(), &skeinv1.RecordReleaseRequest{}))
		}},
		"SubmitRelease": {role: backend.RoleEdit, fail: true, call: func(c clients) error {
			apply := &skeinv1.ApplyRequest{Namespace: "default", Manifest: []byte(`{apiVersion: v1, kind: ConfigMap, metadata: {name: released}}`)}
			return apitest.ErrorOf(c.SubmitRelease(t.Context(), &skeinv1.SubmitReleaseRequest{Apply: apply, Base: "none"}))
		}},
		"WatchRelease": {role: backend.RoleView, fail: true, call: func(c clients) error {
			return apitest.FirstError(c.WatchRelease(t.Context(), &skeinv1.WatchReleaseRequest{}))
		}},
		"InstallUpdate": {role: backend.RoleEdit, fail: true, call: func(c clients) error {
			return apitest.ErrorOf(c.InstallUpdate(t.Context(), &skeinv1.InstallUpdateRequest{}))
		}},
		"CancelRelease": {role: backend.RoleEdit, fail: true, call: func(c clients) error {
			return apitest.ErrorOf(c.CancelRelease(t.Context(), &skeinv1.CancelReleaseRequest{}))
		}},
		"ListShownWarnings": {role: backend.RoleEdit, call: func(c clients) error {
			return apitest.ErrorOf(c.ListShownWarnings(t.Context(), &skeinv1.ListShownWarningsRequest{}))
		}},
		"RecordShownWarnings": {role: backend.RoleEdit, fail: true, call: func(c clients) error {
			return apitest.ErrorOf(c.RecordShownWarnings(t.Context(), &skeinv1.RecordShownWarningsRequest{}))
		}},
		"UndoRelease": {role: backend.RoleEdit, fail: true, call: func(c clients) error {
			return apitest.ErrorOf(c.UndoRelease(t.Context(), &skeinv1.UndoReleaseRequest{Data: true}))
		}},
		"ChangeRollout": {role: backend.RoleEdit, call: func(c clients) error {
			return apitest.ErrorOf(c.ChangeRollout(t.Context(), &skeinv1.ChangeRolloutRequest{Object: web, Change: skeinv1.RolloutChange_ROLLOUT_CHANGE_PAUSE}))
		}},
	}
}
