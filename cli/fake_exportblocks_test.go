package cli

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"

	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func (fakeClusterBackups) GetBackupSecret(context.Context, *skeinv1.GetBackupSecretRequest) (*skeinv1.GetBackupSecretResponse, error) {
	return &skeinv1.GetBackupSecretResponse{Secret: make([]byte, 32)}, nil
}

func (f fakeClusterBackups) RecordClusterBackup(_ context.Context, req *skeinv1.RecordClusterBackupRequest) (*skeinv1.RecordClusterBackupResponse, error) {
	for _, g := range req.GetGroups() {
		f.fake.record("RecordClusterBackup", g)
	}
	return &skeinv1.RecordClusterBackupResponse{}, nil
}

// ForgetClusterBackup reports that the backup was the last one of shop/ledger and shop/uploads.
func (f fakeClusterBackups) ForgetClusterBackup(_ context.Context, req *skeinv1.ForgetClusterBackupRequest) (*skeinv1.ForgetClusterBackupResponse, error) {
	f.fake.record("ForgetClusterBackup", req)
	return &skeinv1.ForgetClusterBackupResponse{ClusterId: "c1", Claims: []string{"shop/ledger", "shop/uploads"}}, nil
}

// ExportClusterBlocks sends a backup of the claims shop/ledger and shop/uploads. The modes are:
//
//	node-lost      shop/uploads and an image are missing
//	truncated      the stream ends early
//	unfrozen       the claims are read without a freeze
//	damaged-data   shop/ledger has a damaged file
//	empty-cluster  the cluster has no claims
//	nfs            a volume is left out
//	other-cluster  the cluster is c2, which was restored from c1
func (f fakeClusterBackups) ExportClusterBlocks(_ context.Context, stream skeinv1connect.ClusterBackupServiceExportClusterBlocksServerStream) error {
	first, err := stream.Receive()
	for err == nil {
		_, err = stream.Receive()
	}
	if !errors.Is(err, io.EOF) {
		return err
	}

	mode := f.fake.currentMode()
	start := &skeinv1.ExportStart{ClusterId: "c1"}
	if mode == "other-cluster" {
		start = &skeinv1.ExportStart{ClusterId: "c2", RestoredFrom: []string{"c1"}}
	}
	objects := []byte(`{"items":[]}`)
	sum := sha256.Sum256(objects)
	messages := []*skeinv1.ExportClusterResponse{
		{Message: &skeinv1.ExportClusterResponse_Start{Start: start}},
		{Message: &skeinv1.ExportClusterResponse_Part{Part: &skeinv1.ExportPart{Kind: skeinv1.ExportPartKind_EXPORT_PART_KIND_OBJECTS}}},
		{Message: &skeinv1.ExportClusterResponse_Chunk{Chunk: objects}},
		{Message: &skeinv1.ExportClusterResponse_PartEnd{PartEnd: &skeinv1.ExportPartEnd{Sha256: sum[:]}}},
	}

	if mode == "truncated" {
		return stream.Send(messages[0])
	}

	if mode == "empty-cluster" {
		return sendExport(stream, messages)
	}
	if mode == "nfs" {
		messages = append(messages, &skeinv1.ExportClusterResponse{Message: &skeinv1.ExportClusterResponse_Warning{Warning: "the nfs volume nas:/srv is not in the backup"}})
	}

	key := (*blocks.Key)(first.GetBlockKey())
	messages = append(messages, emptyVolumePart(key, "ledger", mode == "unfrozen")...)
	if mode == "damaged-data" {
		messages[len(messages)-1].GetPartEnd().Damaged = damagedPayroll("shop/ledger")
	}
	if mode == "node-lost" {
		messages = append(messages, []*skeinv1.ExportClusterResponse{
			{Message: &skeinv1.ExportClusterResponse_Waiting{Waiting: "waiting for the failover of shop/uploads"}},
			{Message: &skeinv1.ExportClusterResponse_Missing{Missing: &skeinv1.ExportMissing{
				Namespace: "shop", Claims: []string{"uploads"}, Reason: "node n3 is lost", Hint: "bring the node back",
			}}},
			{Message: &skeinv1.ExportClusterResponse_Missing{Missing: &skeinv1.ExportMissing{Image: "web:1", Reason: "image web:1 is unavailable"}}},
		}...)
	} else {
		messages = append(messages, emptyVolumePart(key, "uploads", mode == "unfrozen")...)
	}
	return sendExport(stream, messages)
}

// sendExport sends the messages, and ends the export.
func sendExport(stream skeinv1connect.ClusterBackupServiceExportClusterBlocksServerStream, messages []*skeinv1.ExportClusterResponse) error {
	for _, m := range append(messages, &skeinv1.ExportClusterResponse{Message: &skeinv1.ExportClusterResponse_Done{Done: true}}) {
		if err := stream.Send(m); err != nil {
			return err
		}
	}
	return nil
}

func damagedPayroll(claim string) []*skeinv1.DamagedClaim {
	return []*skeinv1.DamagedClaim{{Claim: claim, Report: &skeinv1.DamageReport{Files: []*skeinv1.DamagedFile{{Path: "payroll"}}}}}
}

// emptyVolumePart returns the messages for a claim whose archive has no files.
func emptyVolumePart(key *blocks.Key, claim string, unfrozen bool) []*skeinv1.ExportClusterResponse {
	var archive bytes.Buffer
	_ = tar.NewWriter(&archive).Close() // a bytes.Buffer never fails
	ref := blocks.Ref{ID: key.Sum(archive.Bytes()), Size: archive.Len()}.AppendTo(nil)
	sum := sha256.Sum256(ref)
	return []*skeinv1.ExportClusterResponse{
		{Message: &skeinv1.ExportClusterResponse_Part{Part: &skeinv1.ExportPart{Kind: skeinv1.ExportPartKind_EXPORT_PART_KIND_VOLUMES}}},
		{Message: &skeinv1.ExportClusterResponse_Blocks{Blocks: &skeinv1.ExportBlocks{Put: ref, Data: archive.Bytes(), Append: ref}}},
		{Message: &skeinv1.ExportClusterResponse_PartEnd{PartEnd: &skeinv1.ExportPartEnd{
			Sha256: sum[:], Namespace: "shop", Claims: []string{claim}, Unfrozen: unfrozen,
		}}},
	}
}
