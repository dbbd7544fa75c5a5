// Package dockerjournal reads and writes the cluster's records of the projects that move between Docker
// and skein, and requests the check after a move.
package dockerjournal

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/signals/interrupt"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ErrConflict means that a record has changed since it was read.
var ErrConflict error = clierr.Failed("run the command again", "another command has changed the state of the move")

// Locate returns the node on this host, if its agent sees the engine that info describes.
func Locate(ctx context.Context, cluster *client.Cluster, info dockerengine.Info) (node string, _ error) {
	bootID, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "", clierr.Failed("run the command on the server that has Docker", "cannot identify this host: %v", err)
	}

	request := &skeinv1.LocateDockerEngineRequest{BootId: strings.TrimSpace(string(bootID)), EngineId: info.ID}
	response, err := cluster.LocateDockerEngine(client.Idempotent(ctx), request)
	if connect.CodeOf(err) == connect.CodePermissionDenied {
		return "", &clierr.Failure{
			Message: "only a cluster administrator can move a project from or to Docker",
			Hint:    "ask an administrator to run this command on the server", Code: clierr.ExitForbidden,
		}
	}
	return response.GetNode(), err
}

// Get returns the record of a namespace, or nil if there is none.
func Get(ctx context.Context, cluster *client.Cluster, namespace string) (*dockerproject.Project, error) {
	projects, err := list(ctx, cluster, namespace)
	if len(projects) == 0 {
		return nil, err
	}
	return projects[0], nil
}

// List returns the records of all namespaces.
func List(ctx context.Context, cluster *client.Cluster) ([]*dockerproject.Project, error) {
	return list(ctx, cluster, "")
}

func list(ctx context.Context, cluster *client.Cluster, namespace string) ([]*dockerproject.Project, error) {
	response, err := cluster.ListDockerProjects(client.Idempotent(ctx), &skeinv1.ListDockerProjectsRequest{Namespace: namespace})
	if err != nil {
		return nil, err
	}
	return decode(response.GetProjects())
}

func decode(records [][]byte) ([]*dockerproject.Project, error) {
	projects := make([]*dockerproject.Project, len(records))
	for i, record := range records {
		projects[i] = &dockerproject.Project{}
		if err := json.Unmarshal(record, projects[i]); err != nil {
			return nil, fmt.Errorf("decode the state of a move: %w", err)
		}
	}
	return projects, nil
}

// Put stores records in one transaction, and replaces them with the stored ones. It returns ErrConflict
// if one has changed since it was read. When it succeeds, the node enforces the records, also after a
// power cut. After any other error they may have been stored, and Put is safe to repeat.
func Put(ctx context.Context, cluster *client.Cluster, projects ...*dockerproject.Project) error {
	request := &skeinv1.PutDockerProjectsRequest{}
	for _, p := range projects {
		record, err := json.Marshal(p)
		if err != nil {
			return err
		}
		request.Projects = append(request.Projects, record)
	}

	response, err := cluster.PutDockerProjects(client.Idempotent(ctx), request)
	if connect.CodeOf(err) == connect.CodeAborted {
		return ErrConflict
	}
	if err != nil {
		return err
	}

	stored, err := decode(response.GetProjects())
	if err != nil {
		return err
	}
	if len(stored) != len(projects) {
		return fmt.Errorf("the cluster has stored %d of %d records", len(stored), len(projects))
	}
	for i, p := range projects {
		*p = *stored[i]
	}
	return nil
}

// SetPhase is Put with a new phase for all records. They keep their phases if it fails.
func SetPhase(ctx context.Context, cluster *client.Cluster, phase dockerproject.Phase, projects ...*dockerproject.Project) error {
	next := make([]*dockerproject.Project, len(projects))
	for i, p := range projects {
		next[i] = new(*p)
		next[i].Phase = phase
	}
	if err := Put(ctx, cluster, next...); err != nil {
		return err
	}

	for i, p := range projects {
		*p = *next[i]
	}
	return nil
}

// Forget deletes the record of a namespace, if there is one. Both sides can then run the project.
func Forget(ctx context.Context, cluster *client.Cluster, namespace string) error {
	_, err := cluster.DeleteDockerProject(client.Idempotent(ctx), &skeinv1.DeleteDockerProjectRequest{Namespace: namespace})
	return err
}

// reconnectDelay separates the attempts to renew a hold after a change of the leader.
const reconnectDelay = 500 * time.Millisecond

// Hold marks the moves of namespaces as in progress, and excludes other commands from them. It lasts until
// release is called or the process exits, even if ctx is canceled, so that it covers a fallback.
func Hold(ctx context.Context, cluster *client.Cluster, namespaces ...string) (release func(), _ error) {
	request := &skeinv1.HoldDockerMoveRequest{Id: rand.Text(), Namespaces: namespaces}
	held, cancel := interrupt.Uninterruptible(ctx)
	acquired := make(chan error, 1)
	done := make(chan struct{})
	go func() {
		defer close(done)
		keepHold(held, cluster, request, acquired)
	}()
	release = func() {
		cancel()
		<-done
	}

	var err error
	select {
	case err = <-acquired:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// keepHold sends the result of the first request, and renews a successful one until ctx is done.
func keepHold(ctx context.Context, cluster *client.Cluster, request *skeinv1.HoldDockerMoveRequest, acquired chan<- error) {
	began := false
	err := cluster.Repeat(ctx, func(ctx context.Context) error {
		err := hold(ctx, cluster, request, func() {
			began = true
			acquired <- nil
		})
		if began {
			return nil
		}
		return err
	})
	if !began {
		acquired <- err
		return
	}

	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(reconnectDelay):
			_ = hold(ctx, cluster, request, func() {}) // the command's own calls report errors
		}
	}
}

// hold makes one request, and returns the error that ends it.
func hold(ctx context.Context, cluster *client.Cluster, request *skeinv1.HoldDockerMoveRequest, onAcquired func()) error {
	stream, err := cluster.HoldDockerMove(ctx, request)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }()

	if _, err := stream.Receive(); err != nil {
		return err
	}
	onAcquired()
	_, err = stream.Receive()
	return errors.Join(errors.New("the hold has ended"), err)
}
