package api

import (
	"context"
	"net/http"
	"strings"

	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A verb is what a call does, as far as it matters where it is served and how long it lasts.
type verb int

const (
	write  verb = iota // at the leader, once
	read               // changes nothing: without a leader whoever has a copy answers, with its age
	follow             // reads at the leader for as long as a person likes
	enter              // leads into a Pod: any voter joins the client with the Pod's node
	local              // is about this agent alone
)

// A call is a request as authentication and routing see it, whichever protocol it has. The
// zero value is a write.
type call struct {
	verb   verb
	upload bool // its body goes on for as long as a person likes
	tunnel bool // it is one connection of many
}

// connectCalls are the calls of the Connect API that are no plain writes.
var connectCalls = map[string]call{
	skeinv1connect.ClusterServiceGetProcedure:            {verb: read},
	skeinv1connect.ClusterServiceDescribeProcedure:       {verb: read},
	skeinv1connect.ClusterServiceStatusProcedure:         {verb: read},
	skeinv1connect.ClusterServiceVersionProcedure:        {verb: read},
	skeinv1connect.ClusterServiceListTokensProcedure:     {verb: read},
	skeinv1connect.ClusterServiceReviewAccessProcedure:   {verb: read},
	skeinv1connect.RolloutServiceRolloutStatusProcedure:  {verb: read},
	skeinv1connect.RolloutServiceRolloutHistoryProcedure: {verb: read},
	skeinv1connect.ExplainServiceExplainProcedure:        {verb: read},
	skeinv1connect.ExplainServiceExplainFieldsProcedure:  {verb: read},
	skeinv1connect.StorageServiceListVolumesProcedure:    {verb: read},

	skeinv1connect.ClusterServiceWatchProcedure: {verb: follow},
	skeinv1connect.ClusterServiceAwaitProcedure: {verb: follow},
	skeinv1connect.ClusterServiceDrainProcedure: {verb: follow},

	skeinv1connect.VolumeServiceCopyVolumeProcedure: {verb: follow},
	skeinv1connect.VolumeServiceMoveVolumeProcedure: {verb: follow},

	skeinv1connect.ClusterServiceLogsProcedure:       {verb: enter},
	skeinv1connect.ClusterServiceExecProcedure:       {verb: enter, upload: true},
	skeinv1connect.InsideServiceAttachProcedure:      {verb: enter, upload: true},
	skeinv1connect.InsideServiceCopyInProcedure:      {verb: enter, upload: true},
	skeinv1connect.InsideServiceCopyOutProcedure:     {verb: enter},
	skeinv1connect.InsideServicePortForwardProcedure: {verb: enter, upload: true, tunnel: true},

	skeinv1connect.VolumeBackupServiceSaveVolumeProcedure:    {verb: enter},
	skeinv1connect.VolumeBackupServiceRestoreVolumeProcedure: {upload: true},
	skeinv1connect.VolumeBackupServiceRunBackupProcedure:     {upload: true},
	skeinv1connect.VolumeBackupServiceVerifyBackupProcedure:  {upload: true},

	skeinv1connect.ClusterBackupServiceExportClusterProcedure:       {verb: enter},
	skeinv1connect.ClusterBackupServiceRestoreClusterProcedure:      {upload: true},
	skeinv1connect.ClusterBackupServiceListBackupSchedulesProcedure: {verb: read},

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

// callOf returns how a request was classified.
func callOf(r *http.Request) call {
	c, _ := r.Context().Value(callKey{}).(call)
	return c
}
