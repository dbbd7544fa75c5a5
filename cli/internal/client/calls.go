package client

import (
	"net/http"

	rpc "github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// readOnly lists the procedures that change nothing. For the others, see isIdempotent.
var readOnly = map[string]bool{
	rpc.ClusterServiceGetProcedure:          true,
	rpc.ClusterServiceWatchProcedure:        true,
	rpc.ClusterServiceDescribeProcedure:     true,
	rpc.ClusterServiceAwaitProcedure:        true,
	rpc.ClusterServiceStatusProcedure:       true,
	rpc.ClusterServiceVersionProcedure:      true,
	rpc.ClusterServiceDoctorProcedure:       true,
	rpc.ClusterServiceLogsProcedure:         true,
	rpc.ClusterServiceListTokensProcedure:   true,
	rpc.ClusterServiceReviewAccessProcedure: true,
	rpc.ClusterServiceAuditLogProcedure:     true,

	rpc.ClusterBackupServiceGetBackupSecretProcedure:           true,
	rpc.ClusterBackupServiceListBackupSchedulesProcedure:       true,
	rpc.BackupDestinationServiceLocateBackupDirectoryProcedure: true,
	rpc.ClusterBackupServiceSurveyHostPathsProcedure:           true,

	rpc.DockerProjectServiceListDockerProjectsProcedure:       true,
	rpc.DockerVolumeServiceDescribeVolumeDirectoriesProcedure: true,

	rpc.ProjectNetworkServiceGetProjectNetworkProcedure:  true,
	rpc.ProjectNetworkServiceListForeignClientsProcedure: true,

	rpc.ExplainServiceExplainProcedure:         true,
	rpc.ExplainServiceExplainFieldsProcedure:   true,
	rpc.ExplainServiceListCustomKindsProcedure: true,
	rpc.ExplainServiceCheckSitesProcedure:      true,
	rpc.ExplainServiceListRoutersProcedure:     true,

	rpc.ImageServiceListImagesProcedure:                 true,
	rpc.ImageServiceInspectImageProcedure:               true,
	rpc.InsideServiceTopProcedure:                       true,
	rpc.InsideServiceUsageHistoryProcedure:              true,
	rpc.MaintenanceServiceListHostsProcedure:            true,
	rpc.MaintenanceServiceGetOperationProcedure:         true,
	rpc.NotificationServiceListNotificationsProcedure:   true,
	rpc.UnknownVolumeServiceListUnknownVolumesProcedure: true,
	rpc.PathMoveServicePlanPathMoveProcedure:            true,
	rpc.PlacementServiceCheckSurvivalProcedure:          true,
	rpc.PlacementServicePredictFailoverProcedure:        true,
	rpc.ProjectCopyServiceGetFillProgressProcedure:      true,
	rpc.RolloutServiceRolloutStatusProcedure:            true,
	rpc.RolloutServiceRolloutHistoryProcedure:           true,
	rpc.RolloutServiceListReleasesProcedure:             true,
	rpc.RolloutServiceAwaitUndoProcedure:                true,
	rpc.RolloutServiceWatchReleaseProcedure:             true,
	rpc.RouterLogServiceRouterLogsProcedure:             true,
	rpc.StorageServiceListVolumesProcedure:              true,
	rpc.VolumeBackupServiceListBackupsProcedure:         true,

	rpc.VolumeBackupServiceGetBackupProgressProcedure:     true,
	rpc.VolumeBackupServiceGetRestoreProgressProcedure:    true,
	rpc.VolumeSnapshotServiceListVolumeSnapshotsProcedure: true,
	rpc.VolumeSnapshotServicePreviewVolumeRevertProcedure: true,
}

func isReadOnly(r *http.Request) bool {
	return r.Method == http.MethodGet || r.Method == http.MethodHead || readOnly[r.URL.Path]
}

// isLengthy reports whether a request is a session or a transfer that cannot continue on another
// node. Such a request should rather survive a short loss of connectivity than notice it early.
func isLengthy(r *http.Request) bool {
	switch r.URL.Path {
	case rpc.InsideServiceCopyOutProcedure, rpc.ClusterServiceSaveSnapshotProcedure, rpc.ClusterBackupServiceExportClusterProcedure,
		rpc.VolumeBackupServiceSaveVolumeProcedure, rpc.VolumeBackupServiceRunBackupProcedure, rpc.VolumeServiceCopyVolumeProcedure,
		rpc.ImageServicePullImageProcedure, rpc.VolumeSnapshotReadServiceReadSnapshotProcedure, rpc.ProjectCopyServiceFillProjectCopyProcedure,
		rpc.ClusterBackupServiceExportImageProcedure:
		return true
	}
	return r.ContentLength < 0 // the client streams
}
