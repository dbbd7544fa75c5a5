package api

import (
	"context"
	"net/http"
	"strings"

	"github.com/skein-dev/skein/agent/api/kube"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// verb is the type of a call. It determines where the call is served and how long it may last.
type verb int

const (
	write     verb = iota // served by the leader; never retried
	read                  // read-only; served from possibly stale state if there is no leader
	follow                // a long-lived read served by the leader
	podAccess             // accesses a Pod; any voter connects the client to the Pod's node
	local                 // served by the agent that receives it
)

// call holds the protocol-independent properties of a request that authentication and routing need.
// The zero value is a write.
type call struct {
	verb   verb
	upload bool // the request body may stream indefinitely
	tunnel bool // one of many port-forward connections
	// immediate means that a voter without a leader serves the call instead of awaiting an election.
	immediate bool

	kube *kube.Route // nil unless the request is for the Kubernetes API
}

// connectCalls classifies the Connect procedures that are not plain writes.
var connectCalls = map[string]call{
	skeinv1connect.ClusterServiceGetProcedure:             {verb: read},
	skeinv1connect.ClusterServiceDescribeProcedure:        {verb: read},
	skeinv1connect.ClusterServiceStatusProcedure:          {verb: read},
	skeinv1connect.ClusterServiceVersionProcedure:         {verb: read, immediate: true}, // used as a health check
	skeinv1connect.ClusterServiceListTokensProcedure:      {verb: read},
	skeinv1connect.ClusterServiceAuditLogProcedure:        {verb: read},
	skeinv1connect.ClusterServiceReviewAccessProcedure:    {verb: read},
	skeinv1connect.RolloutServiceRolloutStatusProcedure:   {verb: read},
	skeinv1connect.RolloutServiceRolloutHistoryProcedure:  {verb: read},
	skeinv1connect.RolloutServiceListReleasesProcedure:    {verb: read},
	skeinv1connect.ExplainServiceExplainProcedure:         {verb: read},
	skeinv1connect.ExplainServiceExplainFieldsProcedure:   {verb: read},
	skeinv1connect.ExplainServiceListCustomKindsProcedure: {verb: read},
	skeinv1connect.ExplainServiceCheckSitesProcedure:      {verb: read},
	skeinv1connect.ExplainServiceListRoutersProcedure:     {verb: read},
	skeinv1connect.InsideServiceUsageHistoryProcedure:     {verb: read},
	skeinv1connect.StorageServiceListVolumesProcedure:     {verb: read},

	skeinv1connect.ClusterServiceWatchProcedure: {verb: follow},
	skeinv1connect.ClusterServiceAwaitProcedure: {verb: follow},
	skeinv1connect.ClusterServiceDrainProcedure: {verb: follow},

	skeinv1connect.RolloutServiceAwaitUndoProcedure:    {verb: follow},
	skeinv1connect.RolloutServiceWatchReleaseProcedure: {verb: follow},

	skeinv1connect.PlacementServicePredictFailoverProcedure: {verb: read},
	skeinv1connect.PlacementServiceCheckSurvivalProcedure:   {verb: read},
	skeinv1connect.PlacementServiceRebalanceProcedure:       {verb: follow},

	skeinv1connect.VolumeServiceCopyVolumeProcedure:    {verb: follow},
	skeinv1connect.VolumeServiceMoveVolumeProcedure:    {verb: follow},
	skeinv1connect.VolumeServiceConvertVolumeProcedure: {verb: follow},

	skeinv1connect.VolumeSnapshotServiceTakeVolumeSnapshotProcedure: {verb: follow},
	skeinv1connect.VolumeSnapshotServiceRevertVolumeProcedure:       {verb: follow},

	skeinv1connect.ClusterServiceLogsProcedure:       {verb: podAccess},
	skeinv1connect.ClusterServiceExecProcedure:       {verb: podAccess, upload: true},
	skeinv1connect.InsideServiceAttachProcedure:      {verb: podAccess, upload: true},
	skeinv1connect.InsideServiceCopyInProcedure:      {verb: podAccess, upload: true},
	skeinv1connect.InsideServiceCopyOutProcedure:     {verb: podAccess},
	skeinv1connect.InsideServicePortForwardProcedure: {verb: podAccess, upload: true, tunnel: true},

	skeinv1connect.RouterLogServiceRouterLogsProcedure: {verb: podAccess},

	skeinv1connect.VolumeBackupServiceSaveVolumeProcedure:    {verb: podAccess},
	skeinv1connect.VolumeBackupServiceRestoreVolumeProcedure: {upload: true},
	skeinv1connect.VolumeBackupServiceRunBackupProcedure:     {upload: true},
	skeinv1connect.VolumeBackupServiceVerifyBackupProcedure:  {upload: true},

	skeinv1connect.VolumeBackupServiceGetBackupProgressProcedure:  {verb: read},
	skeinv1connect.VolumeBackupServiceGetRestoreProgressProcedure: {verb: read},

	skeinv1connect.StagedRestoreServiceRunRestoreProcedure: {upload: true},
	skeinv1connect.StagedRestoreServiceStageGroupProcedure: {verb: podAccess, upload: true},

	skeinv1connect.HostRestoreServiceRestorePathsProcedure:                {verb: podAccess, upload: true},
	skeinv1connect.BackupDestinationServiceLocateBackupDirectoryProcedure: {verb: podAccess},

	skeinv1connect.VolumeSnapshotReadServiceReadSnapshotProcedure:      {verb: podAccess},
	skeinv1connect.VolumeSnapshotReadServiceListSnapshotFilesProcedure: {verb: podAccess},

	skeinv1connect.ProjectCopyServiceFillProjectCopyProcedure: {upload: true},
	skeinv1connect.ProjectCopyServiceGetFillProgressProcedure: {verb: read},
	skeinv1connect.ReleaseFileServiceUploadFilesProcedure:     {upload: true},

	skeinv1connect.ClusterBackupServiceExportClusterProcedure:       {verb: podAccess},
	skeinv1connect.ClusterBackupServiceExportImageProcedure:         {verb: podAccess},
	skeinv1connect.ClusterBackupServiceSurveyHostPathsProcedure:     {verb: podAccess},
	skeinv1connect.ClusterBackupServiceExportClusterBlocksProcedure: {verb: podAccess, upload: true},
	skeinv1connect.ClusterBackupServiceGetBackupSecretProcedure:     {verb: podAccess},
	skeinv1connect.ClusterBackupServiceRestoreClusterProcedure:      {upload: true},
	skeinv1connect.ClusterBackupServiceListBackupSchedulesProcedure: {verb: read},

	skeinv1connect.MaintenanceServiceGetOperationProcedure:  {verb: read},
	skeinv1connect.MaintenanceServiceListHostsProcedure:     {verb: read},
	skeinv1connect.MaintenanceServiceUploadPackageProcedure: {upload: true},

	skeinv1connect.PathMoveServicePlanPathMoveProcedure: {verb: follow}, // it measures directories of any size
	skeinv1connect.PathMoveServiceMovePathsProcedure:    {verb: follow},

	skeinv1connect.ProjectNetworkServiceGetProjectNetworkProcedure:  {verb: read},
	skeinv1connect.ProjectNetworkServiceListForeignClientsProcedure: {verb: read},
	skeinv1connect.ProjectNetworkServiceExplainVisitorProcedure:     {verb: read},

	skeinv1connect.DockerProjectServiceListDockerProjectsProcedure: {verb: read},
	skeinv1connect.DockerProjectServiceHoldDockerMoveProcedure:     {verb: follow},
	skeinv1connect.DockerProjectServiceJudgeDockerMoveProcedure:    {verb: follow},

	skeinv1connect.DockerVolumeServiceDescribeVolumeDirectoriesProcedure: {verb: read},
	skeinv1connect.DockerVolumeServiceTransferDockerVolumesProcedure:     {verb: follow},

	skeinv1connect.NotificationServiceListNotificationsProcedure: {verb: read},
	skeinv1connect.DNSServiceListZonesProcedure:                  {verb: read},

	skeinv1connect.ClusterServiceImportImageProcedure:     {upload: true},
	skeinv1connect.ImageServicePushImageProcedure:         {upload: true},
	skeinv1connect.ClusterServiceRestoreSnapshotProcedure: {upload: true},
}

// connectCall classifies a request of the Connect API.
func connectCall(r *http.Request) call {
	if !strings.HasPrefix(r.URL.Path, "/skein.") {
		return call{verb: local}
	}
	return connectCalls[r.URL.Path]
}

type callKey struct{}

func withCall(ctx context.Context, c call) context.Context {
	return context.WithValue(ctx, callKey{}, c)
}

// requestCall returns the classification of r.
func requestCall(r *http.Request) call {
	c, _ := r.Context().Value(callKey{}).(call)
	return c
}
