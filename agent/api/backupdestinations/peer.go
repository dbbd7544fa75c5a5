package backupdestinations

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/markeddir"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	rpc "github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// errorCodes has the errors that callers of a Store distinguish.
var errorCodes = map[connect.Code]error{
	connect.CodeNotFound:           fs.ErrNotExist,
	connect.CodeFailedPrecondition: clusterbackup.ErrUnmarked,
	connect.CodeAborted:            clusterbackup.ErrOtherDisk,
	connect.CodeResourceExhausted:  clusterbackup.ErrFull,
}

// encodeError converts an error of a disk for the calling node.
func encodeError(err error) error {
	if err == nil {
		return nil
	}
	for code, known := range errorCodes {
		if errors.Is(err, known) {
			return connect.NewError(code, err.Error())
		}
	}
	return connect.NewError(connect.CodeUnknown, err.Error())
}

// peerHandler implements BackupDirectoryPeerService.
type peerHandler struct {
	server *Server
	rpc.UnimplementedBackupDirectoryPeerServiceHandler
}

func decodeDir(d *skeinv1.MarkedDirectory) markeddir.Dir {
	return markeddir.Dir{Path: d.GetPath(), MarkID: d.GetMarkId()}
}

func (p *peerHandler) InspectBackupDirectory(ctx context.Context, req *skeinv1.InspectBackupDirectoryRequest) (*skeinv1.InspectBackupDirectoryResponse, error) {
	if err := p.server.RequireVoter(ctx); err != nil {
		return nil, err
	}
	found, err := p.server.local.inspect(ctx, req.GetPath(), req.GetDataPaths())
	return found, encodeError(err)
}

func (p *peerHandler) MarkBackupDirectory(ctx context.Context, req *skeinv1.MarkBackupDirectoryRequest) (*skeinv1.MarkBackupDirectoryResponse, error) {
	if err := p.server.RequireVoter(ctx); err != nil {
		return nil, err
	}
	err := p.server.local.mark(ctx, req.GetPath(), req.GetExpectBackups())
	if errors.Is(err, clusterbackup.ErrEmptied) {
		return &skeinv1.MarkBackupDirectoryResponse{Emptied: true}, nil
	}
	return &skeinv1.MarkBackupDirectoryResponse{}, encodeError(err)
}

func (p *peerHandler) ListBackupFiles(ctx context.Context, req *skeinv1.ListBackupFilesRequest, stream rpc.BackupDirectoryPeerServiceListBackupFilesServerStream) error {
	if err := p.server.RequireVoter(ctx); err != nil {
		return err
	}
	entries, err := p.server.local.list(ctx, decodeDir(req.GetDirectory()))
	if err != nil {
		return encodeError(err)
	}

	const filesPerMessage = 1000
	for batch := range slices.Chunk(entries, filesPerMessage) {
		msg := &skeinv1.ListBackupFilesResponse{}
		for _, e := range batch {
			msg.Files = append(msg.Files, &skeinv1.StoredBackupFile{Name: e.Name, Size: e.Size, ModifiedUnixNano: e.Modified.UnixNano()})
		}
		if err := stream.Send(msg); err != nil {
			return err
		}
	}
	return nil
}

func (p *peerHandler) ReadBackupFile(ctx context.Context, req *skeinv1.ReadBackupFileRequest, stream rpc.BackupDirectoryPeerServiceReadBackupFileServerStream) error {
	if err := p.server.RequireVoter(ctx); err != nil {
		return err
	}
	if req.GetOffset() < 0 || req.GetLength() < 1 {
		return backend.BadRequest("invalid range")
	}
	file, err := p.server.local.open(ctx, decodeDir(req.GetDirectory()), req.GetName(), req.GetOffset(), req.GetLength())
	if err != nil {
		return encodeError(err)
	}
	defer file.Close()

	if err := stream.Send(&skeinv1.ReadBackupFileResponse{}); err != nil {
		return err
	}
	return encodeError(sendChunks(file, func(chunk []byte) error {
		return stream.Send(&skeinv1.ReadBackupFileResponse{Chunk: chunk})
	}))
}

// sendChunks passes the data of r to send, which may retain it.
func sendChunks(r io.Reader, send func(chunk []byte) error) error {
	buf := make([]byte, chunkSize)
	for {
		n, err := r.Read(buf)
		if n > 0 {
			if err := send(slices.Clone(buf[:n])); err != nil {
				return err
			}
		}
		if err == io.EOF { // a wrapped EOF is a failure
			return nil
		}
		if err != nil {
			return err
		}
	}
}

func (p *peerHandler) WriteBackupFile(ctx context.Context, stream rpc.BackupDirectoryPeerServiceWriteBackupFileServerStream) (*skeinv1.WriteBackupFileResponse, error) {
	if err := p.server.RequireVoter(ctx); err != nil {
		return nil, err
	}
	first, err := stream.Receive()
	if err != nil {
		return nil, err
	}

	dir := decodeDir(first.GetDirectory())
	dir.Limited = first.GetLimited()
	data := &backend.Chunks[*skeinv1.WriteBackupFileRequest]{Stream: &upload{stream: stream}}
	return &skeinv1.WriteBackupFileResponse{}, encodeError(p.server.local.put(ctx, dir, first.GetName(), data))
}

// An upload ends with io.EOF only if the sender has declared the file complete.
type upload struct {
	stream   rpc.BackupDirectoryPeerServiceWriteBackupFileServerStream
	complete bool
}

func (u *upload) Receive() (*skeinv1.WriteBackupFileRequest, error) {
	if u.complete {
		return nil, io.EOF
	}
	msg, err := u.stream.Receive()
	if errors.Is(err, io.EOF) {
		return nil, errors.New("the upload was interrupted")
	}
	u.complete = msg.GetComplete()
	return msg, err
}

func (p *peerHandler) RemoveBackupFile(ctx context.Context, req *skeinv1.RemoveBackupFileRequest) (*skeinv1.RemoveBackupFileResponse, error) {
	if err := p.server.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return &skeinv1.RemoveBackupFileResponse{}, encodeError(p.server.local.remove(ctx, decodeDir(req.GetDirectory()), req.GetName()))
}
