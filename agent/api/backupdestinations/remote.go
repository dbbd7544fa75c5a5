package backupdestinations

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/markeddir"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	rpc "github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const maxMessage = 4 << 20

var errUnreachable = errors.New("it is not responding")

// remoteNode accesses the directories of another node.
type remoteNode struct {
	client rpc.BackupDirectoryPeerServiceClient
}

func (s *Server) remote(name string) remoteNode {
	httpClient := &http.Client{Transport: s.Cfg.Peers.Transport()}
	transport := connecthttp.NewTransport(httpClient, "http://"+name, connecthttp.WithReadMaxBytes(maxMessage))
	return remoteNode{rpc.NewBackupDirectoryPeerServiceClient(connect.NewClient(transport))}
}

// A remoteError is an error of another node's disk.
type remoteError struct {
	text string
	kind error // one of errorCodes, or nil
}

func (e *remoteError) Error() string { return e.text }

func (e *remoteError) Unwrap() error { return e.kind }

func decodeError(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}

	remote, ok := errors.AsType[*connect.Error](err)
	if !ok || backend.IsUnreachable(err) {
		return errUnreachable
	}
	return &remoteError{text: remote.Message(), kind: errorCodes[remote.Code()]}
}

func encodeDir(d markeddir.Dir) *skeinv1.MarkedDirectory {
	return &skeinv1.MarkedDirectory{Path: d.Path, MarkId: d.MarkID}
}

func (n remoteNode) inspect(ctx context.Context, path string, dataPaths []string) (*skeinv1.InspectBackupDirectoryResponse, error) {
	found, err := n.client.InspectBackupDirectory(ctx, &skeinv1.InspectBackupDirectoryRequest{Path: path, DataPaths: dataPaths})
	return found, decodeError(ctx, err)
}

func (n remoteNode) mark(ctx context.Context, path string, expectBackups bool) error {
	resp, err := n.client.MarkBackupDirectory(ctx, &skeinv1.MarkBackupDirectoryRequest{Path: path, ExpectBackups: expectBackups})
	if resp.GetEmptied() {
		return clusterbackup.ErrEmptied
	}
	return decodeError(ctx, err)
}

func (n remoteNode) put(ctx context.Context, dir markeddir.Dir, name string, r io.Reader) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := n.client.WriteBackupFile(ctx)
	if err != nil {
		return decodeError(ctx, err)
	}

	sendErr := stream.Send(&skeinv1.WriteBackupFileRequest{Directory: encodeDir(dir), Name: name, Limited: dir.Limited})
	var readErr error
	if sendErr == nil {
		readErr = sendChunks(r, func(chunk []byte) error {
			sendErr = stream.Send(&skeinv1.WriteBackupFileRequest{Chunk: chunk})
			return sendErr
		})
	}
	if sendErr == nil && readErr == nil {
		sendErr = stream.Send(&skeinv1.WriteBackupFileRequest{Complete: true})
	}

	// The response has the reason for a failed Send. It also shows that the node has removed a partial file.
	_, err = stream.CloseAndReceive()
	if sendErr == nil && readErr != nil {
		return readErr
	}
	return decodeError(ctx, err)
}

func (n remoteNode) open(ctx context.Context, dir markeddir.Dir, name string, offset, length int64) (io.ReadCloser, error) {
	stream, err := n.client.ReadBackupFile(ctx, &skeinv1.ReadBackupFileRequest{Directory: encodeDir(dir), Name: name, Offset: offset, Length: length})
	if err != nil {
		return nil, decodeError(ctx, err)
	}
	if _, err := stream.Receive(); err != nil {
		_ = stream.Close() // the result is already decided
		return nil, decodeError(ctx, err)
	}

	chunks := &backend.Chunks[*skeinv1.ReadBackupFileResponse]{Stream: stream}
	read := func(b []byte) (int, error) {
		n, err := chunks.Read(b)
		if err == io.EOF { //nolint:errorlint // Chunks returns it unwrapped
			return n, err
		}
		return n, decodeError(ctx, err)
	}
	return struct {
		io.Reader
		io.Closer
	}{readerFunc(read), stream}, nil
}

func (n remoteNode) list(ctx context.Context, dir markeddir.Dir) (entries []clusterbackup.Entry, _ error) {
	stream, err := n.client.ListBackupFiles(ctx, &skeinv1.ListBackupFilesRequest{Directory: encodeDir(dir)})
	if err != nil {
		return nil, decodeError(ctx, err)
	}
	defer func() { _ = stream.Close() }() // the result is already decided

	for {
		msg, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return entries, nil
		}
		if err != nil {
			return nil, decodeError(ctx, err)
		}
		for _, f := range msg.GetFiles() {
			entries = append(entries, clusterbackup.Entry{Name: f.GetName(), Size: f.GetSize(), Modified: time.Unix(0, f.GetModifiedUnixNano())})
		}
	}
}

func (n remoteNode) remove(ctx context.Context, dir markeddir.Dir, name string) error {
	_, err := n.client.RemoveBackupFile(ctx, &skeinv1.RemoveBackupFileRequest{Directory: encodeDir(dir), Name: name})
	return decodeError(ctx, err)
}
