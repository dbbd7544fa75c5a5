package api

import (
	"cmp"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/directories"
	"github.com/skein-dev/skein/agent/api/images"
	"github.com/skein-dev/skein/agent/api/projectcopies"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	rpc "github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A procedure declares the permissions that a Connect procedure needs. A procedure that is not
// declared is denied to everyone.
type procedure struct {
	// public procedures need no permission.
	public bool
	// action is what the caller must be allowed to do in at least one namespace before the request
	// is read. If targets is nil, the caller must be allowed to do it cluster-wide.
	action authz.Attributes
	// anyKind means that the request names the kind, so action is only an example for messages.
	anyKind bool
	// targets adds the actions of the first message to p.
	targets func(p *planner, msg any)
	// redact means that responses may mention objects in other namespaces.
	redact bool
}

func cluster(verb, group, resource string) procedure {
	return procedure{action: authz.Action(verb, group, resource)}
}

// byRequest declares a procedure whose actions depend on its first message.
func byRequest[T any](verb, resource string, targets func(p *planner, req *T)) procedure {
	return procedure{action: authz.Action(verb, "", resource), targets: func(p *planner, msg any) {
		targets(p, msg.(*T))
	}}
}

// byKind is like byRequest for a procedure that works on any kind.
func byKind[T any](verb string, targets func(p *planner, req *T)) procedure {
	out := byRequest(verb, "pods", targets)
	out.anyKind = true
	return out
}

// onImages declares a procedure that acts on the shared images or on those of one namespace.
func onImages[T any](verb string, request func(req *T) (verb, namespace string)) procedure {
	out := byKind(verb, func(p *planner, req *T) {
		verb, namespace := request(req)
		p.add(p.server.ImageAction(p.ctx, verb, namespace))
	})
	out.action = authz.Action(verb, authz.APIGroup, "images")
	return out
}

// restoring declares a procedure that needs the permission to restore cluster backups, and the actions
// that targets adds.
func restoring[T any](targets func(p *planner, req *T)) procedure {
	out := cluster("create", authz.APIGroup, authz.ResourceClusterBackups)
	out.targets = func(p *planner, msg any) {
		p.add(p.action)
		targets(p, msg.(*T))
	}
	return out
}

func (p procedure) redacted() procedure {
	p.redact = true
	return p
}

var (
	readStatus = cluster("get", authz.APIGroup, authz.ResourceStatus)
	everyUser  = cluster("create", "authorization.k8s.io", "selfsubjectaccessreviews")
	// moveProjects is the right to grant host access, because a node stops the containers that a record names.
	moveProjects = cluster("update", authz.APIGroup, authz.ResourcePodPolicies)
)

var procedures = map[string]procedure{
	rpc.ClusterServiceVersionProcedure:         {public: true},
	rpc.ClusterServiceReviewAccessProcedure:    everyUser,
	rpc.ExplainServiceExplainFieldsProcedure:   {action: authz.Attributes{Verb: "get", Path: "/openapi/v3"}},
	rpc.ExplainServiceListCustomKindsProcedure: {action: authz.Attributes{Verb: "get", Path: "/apis"}},

	// The manifests of Apply and Delete name the objects, so the store and the handler authorize
	// each object.
	rpc.ClusterServiceApplyProcedure: byKind("create", func(*planner, *skeinv1.ApplyRequest) {}).redacted(),
	rpc.ClusterServiceDeleteProcedure: byKind("delete", func(p *planner, req *skeinv1.DeleteRequest) {
		for _, ref := range req.GetObjects() {
			if ref.GetName() == "" {
				p.summary("list", p.key(ref.GetKind(), cmp.Or(ref.GetNamespace(), req.GetNamespace()), ""))
			}
		}
	}).redacted(),
	rpc.ClusterServicePatchProcedure: byKind("patch", func(p *planner, req *skeinv1.PatchRequest) {
		p.add(authz.OnKey("patch", p.ref(cmp.Or(req.GetDryRun(), req).GetObject())))
	}).redacted(),
	rpc.RolloutServiceChangeRolloutProcedure: byKind("patch", func(p *planner, req *skeinv1.ChangeRolloutRequest) {
		p.add(authz.OnKey("patch", p.ref(cmp.Or(req.GetDryRun(), req).GetObject())))
	}),

	rpc.ClusterServiceGetProcedure:   byKind("get", func(p *planner, req *skeinv1.GetRequest) { p.read("get", "list", req) }),
	rpc.ClusterServiceWatchProcedure: byKind("watch", func(p *planner, req *skeinv1.GetRequest) { p.read("watch", "watch", req) }),
	rpc.ClusterServiceDescribeProcedure: byKind("get", func(p *planner, req *skeinv1.DescribeRequest) {
		p.describe(p.ref(req.GetObject()))
	}).redacted(),
	rpc.ExplainServiceExplainProcedure: byKind("get", func(p *planner, req *skeinv1.ExplainRequest) {
		p.diagnose(p.ref(req.GetObject()))
	}).redacted(),
	rpc.ClusterServiceAwaitProcedure: byKind("get", func(p *planner, req *skeinv1.AwaitRequest) {
		key := p.ref(req.GetObject())
		if req.GetGone() {
			p.summary("get", key)
		} else {
			p.diagnose(key)
		}
	}).redacted(),
	rpc.RolloutServiceRolloutStatusProcedure: byKind("get", func(p *planner, req *skeinv1.RolloutStatusRequest) {
		p.summary("get", p.ref(req.GetObject()))
	}).redacted(),
	rpc.RolloutServiceRolloutHistoryProcedure: byKind("get", func(p *planner, req *skeinv1.RolloutHistoryRequest) {
		p.summary("get", p.ref(req.GetObject()))
	}),
	rpc.RolloutServiceListReleasesProcedure: byKind("list", func(p *planner, req *skeinv1.ListReleasesRequest) {
		p.deployments("list", req.GetNamespace(), "")
	}).redacted(),
	// The handler also requires the permission to change Deployments.
	rpc.RolloutServiceRecordReleaseProcedure: byKind("list", func(p *planner, req *skeinv1.RecordReleaseRequest) {
		p.deployments("list", req.GetNamespace(), "")
	}),
	// The store authorizes each object.
	rpc.RolloutServiceSubmitReleaseProcedure: byKind("list", func(p *planner, req *skeinv1.SubmitReleaseRequest) {
		p.deployments("list", req.GetApply().GetNamespace(), "")
	}).redacted(),
	rpc.RolloutServiceWatchReleaseProcedure: byKind("list", func(p *planner, req *skeinv1.WatchReleaseRequest) {
		p.deployments("list", req.GetNamespace(), "")
	}).redacted(),
	rpc.RolloutServiceInstallUpdateProcedure: byKind("patch", func(p *planner, req *skeinv1.InstallUpdateRequest) {
		p.deployments("patch", req.GetNamespace(), "")
	}).redacted(),
	rpc.RolloutServiceCancelReleaseProcedure: byKind("patch", func(p *planner, req *skeinv1.CancelReleaseRequest) {
		p.cancelRelease(backend.NamespaceOrDefault(req.GetNamespace()), req.GetId())
	}),
	// The handlers of these two require the permission to change Deployments.
	rpc.RolloutServiceListShownWarningsProcedure: byKind("list", func(p *planner, req *skeinv1.ListShownWarningsRequest) {
		p.deployments("list", req.GetNamespace(), "")
	}),
	rpc.RolloutServiceRecordShownWarningsProcedure: byKind("list", func(p *planner, req *skeinv1.RecordShownWarningsRequest) {
		p.deployments("list", req.GetNamespace(), "")
	}),
	// The leader also authorizes each object that the undo writes.
	rpc.RolloutServiceUndoReleaseProcedure: byKind("patch", func(p *planner, req *skeinv1.UndoReleaseRequest) {
		p.deployments("patch", req.GetNamespace(), req.GetDeployment())
		if req.GetData() {
			p.add(authz.Action("update", "", claimData).In(backend.NamespaceOrDefault(req.GetNamespace()), ""))
		}
	}).redacted(),
	rpc.RolloutServiceAwaitUndoProcedure: byKind("get", func(p *planner, req *skeinv1.AwaitUndoRequest) {
		p.deployments("get", req.GetNamespace(), req.GetDeployment())
	}).redacted(),
	rpc.InsideServiceTopProcedure: byKind("list", (*planner).top),
	rpc.InsideServiceUsageHistoryProcedure: byKind("get", func(p *planner, req *skeinv1.UsageHistoryRequest) {
		key := p.ref(req.GetObject())
		p.summary("get", key)
		p.add(authz.Action("list", "metrics.k8s.io", "pods").In(key.Namespace, ""))
	}),

	rpc.ClusterServiceStatusProcedure: byKind("get", func(p *planner, _ *skeinv1.StatusRequest) {
		p.redact = len(p.server.StatusScope(p.ctx)) > 0
		if !p.redact {
			p.add(readStatus.action)
		}
	}),
	rpc.ClusterServiceDoctorProcedure:      readStatus,
	rpc.ExplainServiceListRoutersProcedure: readStatus,
	rpc.ExplainServiceCheckSitesProcedure: byKind("get", func(p *planner, req *skeinv1.CheckSitesRequest) {
		if req.GetUrl() != "" {
			p.site(req.GetUrl())
		}
		for _, ref := range req.GetIngresses() {
			p.summary("get", p.key(object.KindIngress, ref.GetNamespace(), ref.GetName()))
		}
		if req.GetUrl() == "" && len(req.GetIngresses()) == 0 && p.namespaceless() { // only tests for support
			p.add(authz.Action("list", "networking.k8s.io", "ingresses"))
		}
	}).redacted(),
	rpc.PlacementServicePredictFailoverProcedure: readStatus,
	// The handler ignores the objects that the caller may not get.
	rpc.PlacementServiceCheckSurvivalProcedure: byKind("get", func(*planner, *skeinv1.CheckSurvivalRequest) {}).redacted(),
	// Moving a workload's Pods needs the same permission as restarting them.
	rpc.PlacementServiceRebalanceProcedure: byKind("patch", func(p *planner, req *skeinv1.RebalanceRequest) {
		if len(req.GetWorkloads()) == 0 {
			p.add(authz.Action("patch", "apps", "deployments").In(req.GetNamespace(), "")) // no namespace means all
		}
		for _, ref := range req.GetWorkloads() {
			p.add(authz.OnKey("patch", p.ref(ref)))
		}
	}),

	rpc.RouterLogServiceRouterLogsProcedure: cluster("get", authz.APIGroup, "routers/log"),

	rpc.ClusterServiceLogsProcedure: byRequest("get", "pods/log", func(p *planner, req *skeinv1.LogsRequest) {
		if len(req.GetObjects()) == 0 {
			p.in(req.GetNamespace(), "")
		}
		for _, ref := range req.GetObjects() {
			p.pod(&skeinv1.ObjectRef{Kind: ref.GetKind(), Namespace: cmp.Or(ref.GetNamespace(), req.GetNamespace()), Name: ref.GetName()})
		}
	}),
	rpc.ClusterServiceExecProcedure:   byRequest("create", "pods/exec", func(p *planner, req *skeinv1.ExecRequest) { p.pod(req.GetStart().GetPod()) }),
	rpc.InsideServiceCopyInProcedure:  byRequest("create", "pods/exec", func(p *planner, req *skeinv1.CopyInRequest) { p.pod(req.GetStart().GetPod()) }),
	rpc.InsideServiceCopyOutProcedure: byRequest("create", "pods/exec", func(p *planner, req *skeinv1.CopyOutRequest) { p.pod(req.GetPod()) }),
	rpc.InsideServiceAttachProcedure: byRequest("create", "pods/attach", func(p *planner, req *skeinv1.AttachRequest) {
		a := p.pod(req.GetStart().GetPod())
		if req.GetStart().GetRemove() {
			p.add(authz.Action("delete", "", "pods").In(a.Namespace, a.Name))
		}
	}),
	rpc.InsideServiceDebugProcedure:       byRequest("patch", "pods/ephemeralcontainers", func(p *planner, req *skeinv1.DebugRequest) { p.pod(req.GetPod()) }).redacted(),
	rpc.InsideServicePortForwardProcedure: byRequest("create", "pods/portforward", func(p *planner, req *skeinv1.PortForwardRequest) { p.pod(req.GetPod()) }),

	rpc.StorageServiceListVolumesProcedure: byRequest("list", "persistentvolumeclaims", func(p *planner, req *skeinv1.ListVolumesRequest) {
		p.add(p.action.In(req.GetNamespace(), "")) // no namespace means all
	}),
	rpc.StorageServiceRemoveVolumesProcedure: byRequest("delete", claimData, func(p *planner, req *skeinv1.RemoveVolumesRequest) {
		for _, claim := range req.GetClaims() {
			p.in(req.GetNamespace(), claim)
		}
	}),
	rpc.StorageServiceRemoveRemainsProcedure: byRequest("delete", claimData, func(p *planner, req *skeinv1.RemoveRemainsRequest) {
		p.in(req.GetNamespace(), req.GetClaim())
	}),
	rpc.UnknownVolumeServiceListUnknownVolumesProcedure: readStatus,
	// The data may belong to any namespace, so this takes the right to give any volume to a claim.
	rpc.UnknownVolumeServiceAdoptVolumeProcedure: byRequest("create", "persistentvolumes", func(p *planner, req *skeinv1.AdoptVolumeRequest) {
		p.add(p.action)
		p.add(authz.Action("update", "", claimData).In(backend.NamespaceOrDefault(req.GetNamespace()), req.GetClaim()))
	}),
	rpc.VolumeSnapshotReadServiceReadSnapshotProcedure:      byRequest("get", claimData, (*planner).snapshotFiles),
	rpc.VolumeSnapshotReadServiceListSnapshotFilesProcedure: byRequest("get", claimData, (*planner).snapshotFiles),
	rpc.ReleaseFileServiceUploadFilesProcedure: byRequest("update", claimData, func(p *planner, req *skeinv1.UploadFilesRequest) {
		p.in(req.GetStart().GetNamespace(), req.GetStart().GetClaim())
	}),
	rpc.ReleaseFileServiceWriteFilesProcedure: byRequest("update", claimData, func(p *planner, req *skeinv1.WriteFilesRequest) {
		p.in(req.GetNamespace(), req.GetClaim())
	}),
	rpc.ReleaseFileServiceCheckFilesProcedure: byRequest("get", claimData, func(p *planner, req *skeinv1.CheckFilesRequest) {
		p.in(req.GetNamespace(), req.GetClaim())
	}),
	// The remaining volume calls can involve all claims of a consistency group, so a permission for
	// named claims is not enough.
	rpc.VolumeBackupServiceSaveVolumeProcedure: byRequest("get", claimData, func(p *planner, req *skeinv1.SaveVolumeRequest) {
		p.claims(req.GetNamespace(), req.GetClaim())
	}),
	rpc.VolumeBackupServiceRestoreVolumeProcedure: byRequest("update", claimData, func(p *planner, req *skeinv1.RestoreVolumeRequest) {
		p.claims(req.GetStart().GetNamespace(), req.GetStart().GetClaim())
	}),
	// Writing to a node's files is like granting host access.
	rpc.HostRestoreServiceRestorePathsProcedure: restoring(func(p *planner, _ *skeinv1.RestorePathsRequest) { p.add(moveProjects.action) }),
	rpc.StagedRestoreServiceRunRestoreProcedure: restoring(func(p *planner, req *skeinv1.RunRestoreRequest) {
		for _, g := range req.GetStart().GetGroups() {
			p.restoredClaims(g.GetNamespace())
		}
	}),
	rpc.StagedRestoreServiceStageGroupProcedure: restoring(func(p *planner, req *skeinv1.StageGroupRequest) {
		p.restoredClaims(req.GetStart().GetTarget().GetNamespace())
	}),
	rpc.VolumeBackupServiceGetRestoreProgressProcedure: byRequest("update", claimData, func(p *planner, req *skeinv1.GetRestoreProgressRequest) {
		p.claims(req.GetNamespace(), req.GetClaim())
	}),
	rpc.VolumeBackupServiceVerifyBackupProcedure: byRequest("get", claimData, func(p *planner, req *skeinv1.VerifyBackupRequest) {
		p.claims(req.GetStart().GetNamespace(), req.GetStart().GetClaim())
	}),
	rpc.VolumeBackupServiceRunBackupProcedure: byRequest("create", claimBackups, func(p *planner, req *skeinv1.RunBackupRequest) {
		p.claims(req.GetNamespace(), req.GetClaim())
	}),
	rpc.VolumeBackupServiceGetBackupProgressProcedure: byRequest("create", claimBackups, func(p *planner, req *skeinv1.GetBackupProgressRequest) {
		p.claims(req.GetNamespace(), req.GetClaim())
	}),
	rpc.VolumeBackupServiceListBackupsProcedure: byRequest("list", claimBackups, func(p *planner, req *skeinv1.ListBackupsRequest) {
		p.claims(req.GetNamespace(), req.GetClaim())
	}),
	rpc.VolumeServiceCopyVolumeProcedure: byRequest("create", claimBackups, func(p *planner, req *skeinv1.CopyVolumeRequest) {
		p.claims(req.GetNamespace(), req.GetClaim())
	}),
	rpc.VolumeServiceMoveVolumeProcedure: byRequest("create", "persistentvolumeclaims/move", func(p *planner, req *skeinv1.MoveVolumeRequest) {
		p.claims(req.GetNamespace(), req.GetClaim())
	}),
	rpc.VolumeServiceConvertVolumeProcedure: byRequest("create", "persistentvolumeclaims/move", func(p *planner, req *skeinv1.ConvertVolumeRequest) {
		p.claims(req.GetNamespace(), req.GetClaim())
	}),
	rpc.VolumeServiceFailoverVolumeProcedure: byRequest("create", "persistentvolumeclaims/failover", func(p *planner, req *skeinv1.FailoverVolumeRequest) {
		p.claims(req.GetNamespace(), req.GetClaim())
	}),

	rpc.VolumeSnapshotServiceTakeVolumeSnapshotProcedure: byRequest("create", backend.ClaimSnapshots, func(p *planner, req *skeinv1.TakeVolumeSnapshotRequest) {
		p.claims(req.GetNamespace(), req.GetClaim())
	}),
	rpc.VolumeSnapshotServiceListVolumeSnapshotsProcedure: byRequest("list", backend.ClaimSnapshots, func(p *planner, req *skeinv1.ListVolumeSnapshotsRequest) {
		p.claims(req.GetNamespace(), req.GetClaim())
	}),
	rpc.VolumeSnapshotServiceDeleteVolumeSnapshotProcedure: byRequest("delete", backend.ClaimSnapshots, func(p *planner, req *skeinv1.DeleteVolumeSnapshotRequest) {
		p.claims(req.GetNamespace(), req.GetClaim())
	}),
	rpc.VolumeSnapshotServiceKeepVolumeSnapshotProcedure: byRequest("update", backend.ClaimSnapshots, func(p *planner, req *skeinv1.KeepVolumeSnapshotRequest) {
		p.claims(req.GetNamespace(), req.GetClaim())
	}),
	rpc.VolumeSnapshotServiceSkipResyncSnapshotProcedure: byRequest("update", backend.ClaimSnapshots, func(p *planner, req *skeinv1.SkipResyncSnapshotRequest) {
		p.claims(req.GetNamespace(), req.GetClaim())
	}),
	rpc.VolumeSnapshotServicePreviewVolumeRevertProcedure: byRequest("list", backend.ClaimSnapshots, func(p *planner, req *skeinv1.PreviewVolumeRevertRequest) {
		p.claims(req.GetNamespace(), req.GetClaim())
	}),
	// A revert replaces the data, as a restore does.
	rpc.VolumeSnapshotServiceRevertVolumeProcedure: byRequest("update", claimData, func(p *planner, req *skeinv1.RevertVolumeRequest) {
		p.claims(req.GetNamespace(), req.GetClaim())
	}),

	// The handler authorizes the source of an existing copy, and the store a new namespace.
	rpc.ProjectCopyServiceSetProjectCopyProcedure: byRequest("update", claimData, func(p *planner, req *skeinv1.SetProjectCopyRequest) {
		if p.server.Store.Authorizer().MayCreatePreview(backend.CallerFrom(p.ctx).User, req.GetProject(), req.GetSource()) {
			p.subject = req.GetProject()
			p.add(projectcopies.ReadData(req.GetSource()))
			return
		}
		p.projectCopy(req.GetProject(), req.GetSource())
	}),
	rpc.ProjectCopyServiceGetFillProgressProcedure: byRequest("get", claimData, func(p *planner, req *skeinv1.GetFillProgressRequest) {
		p.projectCopy(req.GetProject(), req.GetSource())
	}),
	rpc.ProjectCopyServiceFillProjectCopyProcedure: byRequest("update", claimData, func(p *planner, req *skeinv1.FillProjectCopyRequest) {
		p.projectCopy(req.GetProject(), req.GetSource())
	}),

	rpc.ImageServiceListImagesProcedure: onImages("list", func(req *skeinv1.ListImagesRequest) (string, string) {
		return "list", req.GetNamespace()
	}),
	rpc.ImageServicePushImageProcedure: onImages("create", func(req *skeinv1.PushImageRequest) (string, string) {
		return "create", req.GetStart().GetNamespace()
	}),
	rpc.ImageServiceRemoveImageProcedure: onImages("delete", func(req *skeinv1.RemoveImageRequest) (string, string) {
		return "delete", req.GetNamespace()
	}),
	rpc.ImageServiceExpireImagesProcedure: onImages("list", func(req *skeinv1.ExpireImagesRequest) (string, string) {
		return images.ExpiryVerb(req), req.GetNamespace()
	}),
	rpc.ImageServicePullImageProcedure:     cluster("create", authz.APIGroup, "images"),
	rpc.ClusterServiceImportImageProcedure: cluster("create", authz.APIGroup, "images"),
	rpc.ImageServicePruneImagesProcedure:   cluster("deletecollection", authz.APIGroup, "images"),
	// Converting a Compose file needs the configuration of its images. A user who may run an image
	// can read that anyway.
	rpc.ImageServiceInspectImageProcedure: byKind("get", func(p *planner, _ *skeinv1.InspectImageRequest) {
		if !p.server.Store.Authorizer().AllowedSomewhere(backend.CallerFrom(p.ctx).User, authz.Action("create", "apps", "deployments")) {
			p.add(authz.Action("get", authz.APIGroup, "images/config"))
		}
	}),

	rpc.ClusterServiceDrainProcedure: byKind("get", func(p *planner, req *skeinv1.DrainRequest) {
		if !backend.CallerFrom(p.ctx).ShutsDownOwnNode(req) {
			p.add(authz.Action("create", "", "nodes/drain").In("", req.GetNode()))
		}
	}),
	rpc.ClusterServiceRemoveNodeProcedure: byRequest("delete", "nodes", func(p *planner, req *skeinv1.RemoveNodeRequest) {
		p.add(p.action.In("", req.GetNode()))
	}),

	rpc.ClusterServiceCreateTokenProcedure: cluster("create", authz.APIGroup, authz.ResourceTokens),
	rpc.ClusterServiceListTokensProcedure:  cluster("list", authz.APIGroup, authz.ResourceTokens),
	rpc.ClusterServiceRevokeTokenProcedure: {action: authz.Action("delete", authz.APIGroup, authz.ResourceTokens), targets: func(p *planner, msg any) {
		req, _ := msg.(*skeinv1.RevokeTokenRequest)
		p.add(p.action.In("", req.GetId()))
	}},
	rpc.ClusterServiceActivateBindingsProcedure: cluster("activate", "rbac.authorization.k8s.io", "clusterrolebindings"),
	rpc.ClusterServiceAuditLogProcedure:         cluster("get", authz.APIGroup, authz.ResourceAuditLog),

	rpc.ClusterServiceSaveSnapshotProcedure:                       cluster("get", authz.APIGroup, authz.ResourceClusterBackups),
	rpc.ClusterServiceRestoreSnapshotProcedure:                    cluster("create", authz.APIGroup, authz.ResourceClusterBackups),
	rpc.ClusterBackupServiceExportClusterProcedure:                cluster("get", authz.APIGroup, authz.ResourceClusterBackups),
	rpc.ClusterBackupServiceExportImageProcedure:                  cluster("get", authz.APIGroup, authz.ResourceClusterBackups),
	rpc.BackupDestinationServicePrepareBackupDestinationProcedure: cluster("update", authz.APIGroup, authz.ResourceBackupSchedules),
	rpc.BackupDestinationServiceLocateBackupDirectoryProcedure:    cluster("get", authz.APIGroup, authz.ResourceClusterBackups),
	rpc.ClusterBackupServiceSurveyHostPathsProcedure:              cluster("get", authz.APIGroup, authz.ResourceClusterBackups),
	rpc.ClusterBackupServiceExportClusterBlocksProcedure:          cluster("get", authz.APIGroup, authz.ResourceClusterBackups),
	rpc.ClusterBackupServiceGetBackupSecretProcedure:              cluster("get", authz.APIGroup, authz.ResourceClusterBackups),
	rpc.ClusterBackupServiceRestoreClusterProcedure:               cluster("create", authz.APIGroup, authz.ResourceClusterBackups),
	rpc.ClusterBackupServicePutBackupScheduleProcedure:            cluster("update", authz.APIGroup, authz.ResourceBackupSchedules),
	rpc.ClusterBackupServiceRecordClusterBackupProcedure:          cluster("get", authz.APIGroup, authz.ResourceClusterBackups), // the end of an export
	rpc.ClusterBackupServiceForgetClusterBackupProcedure:          cluster("get", authz.APIGroup, authz.ResourceClusterBackups), // like recording it
	rpc.ClusterBackupServiceResumeBackupScheduleProcedure:         cluster("update", authz.APIGroup, authz.ResourceBackupSchedules),
	rpc.ClusterBackupServiceListBackupSchedulesProcedure:          cluster("list", authz.APIGroup, authz.ResourceBackupSchedules),
	rpc.ClusterBackupServiceDeleteBackupScheduleProcedure:         cluster("delete", authz.APIGroup, authz.ResourceBackupSchedules),

	rpc.MaintenanceServiceGetOperationProcedure:           readStatus,
	rpc.MaintenanceServiceListHostsProcedure:              readStatus,
	rpc.MaintenanceServiceUploadPackageProcedure:          cluster("create", authz.APIGroup, authz.ResourceUpgrades),
	rpc.MaintenanceServiceStartUpgradeProcedure:           cluster("create", authz.APIGroup, authz.ResourceUpgrades),
	rpc.MaintenanceServiceReplaceMirrorProcessesProcedure: cluster("create", authz.APIGroup, authz.ResourceUpgrades),
	rpc.MaintenanceServiceAbortUpgradeProcedure:           cluster("delete", authz.APIGroup, authz.ResourceUpgrades),
	rpc.MaintenanceServiceStartRebootProcedure:            cluster("create", authz.APIGroup, authz.ResourceReboots),
	rpc.MaintenanceServiceAbortRebootProcedure:            cluster("delete", authz.APIGroup, authz.ResourceReboots),
	rpc.MaintenanceServiceSetRebootWindowProcedure:        cluster("update", authz.APIGroup, authz.ResourceReboots),

	rpc.PathMoveServicePlanPathMoveProcedure: moveProjects,
	rpc.PathMoveServiceMovePathsProcedure:    moveProjects,

	rpc.ProjectNetworkServiceGetProjectNetworkProcedure: byKind("get", func(p *planner, req *skeinv1.GetProjectNetworkRequest) {
		p.add(authz.OnKey("get", object.ProjectNetworkKey(req.GetNamespace())))
	}),
	rpc.ProjectNetworkServiceListForeignClientsProcedure: byKind("get", func(p *planner, req *skeinv1.ListForeignClientsRequest) {
		p.add(authz.OnKey("get", object.ProjectNetworkKey(req.GetNamespace())))
	}),
	rpc.ProjectNetworkServiceExplainVisitorProcedure: cluster("get", authz.APIGroup, "routers/log"), // which has such addresses too

	rpc.DockerProjectServiceListDockerProjectsProcedure: byKind("list", func(p *planner, req *skeinv1.ListDockerProjectsRequest) {
		p.add(authz.Action("list", "apps", "deployments").In(req.GetNamespace(), "")) // no namespace means all
	}),
	rpc.DockerProjectServiceLocateDockerEngineProcedure:  moveProjects,
	rpc.DockerProjectServicePutDockerProjectsProcedure:   moveProjects,
	rpc.DockerProjectServiceDeleteDockerProjectProcedure: moveProjects,
	rpc.DockerProjectServiceHoldDockerMoveProcedure:      moveProjects,
	rpc.DockerProjectServiceTakeDockerBaselineProcedure:  moveProjects,
	rpc.DockerProjectServiceJudgeDockerMoveProcedure:     moveProjects,

	rpc.DockerVolumeServiceDescribeVolumeDirectoriesProcedure: moveProjects,
	rpc.DockerVolumeServiceTransferDockerVolumesProcedure:     moveProjects,

	rpc.DNSServiceAddZoneProcedure:        cluster("create", authz.APIGroup, authz.ResourceDNSZones),
	rpc.DNSServiceListZonesProcedure:      cluster("list", authz.APIGroup, authz.ResourceDNSZones),
	rpc.DNSServiceUpdateZoneProcedure:     cluster("update", authz.APIGroup, authz.ResourceDNSZones),
	rpc.DNSServiceTestZoneProcedure:       cluster("update", authz.APIGroup, authz.ResourceDNSZones),
	rpc.DNSServiceTakeOverZoneProcedure:   cluster("update", authz.APIGroup, authz.ResourceDNSZones),
	rpc.DNSServiceReplaceRecordsProcedure: cluster("update", authz.APIGroup, authz.ResourceDNSZones),
	rpc.DNSServiceRemoveZoneProcedure:     cluster("delete", authz.APIGroup, authz.ResourceDNSZones),

	rpc.NotificationServiceAddNotificationTargetProcedure:    cluster("create", authz.APIGroup, authz.ResourceNotifications),
	rpc.NotificationServiceListNotificationsProcedure:        cluster("list", authz.APIGroup, authz.ResourceNotifications),
	rpc.NotificationServiceTestNotificationTargetProcedure:   cluster("update", authz.APIGroup, authz.ResourceNotifications),
	rpc.NotificationServiceResumeNotificationTargetProcedure: cluster("update", authz.APIGroup, authz.ResourceNotifications),
	rpc.NotificationServiceSilenceNotificationsProcedure:     cluster("update", authz.APIGroup, authz.ResourceNotifications),
	rpc.NotificationServiceRemoveNotificationTargetProcedure: cluster("delete", authz.APIGroup, authz.ResourceNotifications),
}

// snapshotFiles adds the permission to read a claim's data. A user reaches a host path only through the
// containers that mount it, so its snapshots also need the permission to run commands in those.
func (p *planner) snapshotFiles(req *skeinv1.ReadSnapshotRequest) {
	if !directories.IsPath(req.GetClaim()) {
		p.in(req.GetNamespace(), req.GetClaim())
		return
	}
	p.claims(req.GetNamespace(), req.GetClaim())
	p.add(authz.Action("create", "", "pods/exec").In(backend.NamespaceOrDefault(req.GetNamespace()), ""))
}

const (
	claimData    = "persistentvolumeclaims/data"
	claimBackups = "persistentvolumeclaims/backups"
)
