// Package tokenuse records when each token was last used. It does so in the background, and at most
// once in cluster.TokenUseInterval, so that reads neither wait for the Raft log nor fill it.
package tokenuse

import (
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	queueLength = 256
	callTimeout = 5 * time.Second
)

// A Recorder stores the uses of tokens that one voter verifies.
type Recorder struct {
	server *backend.Server
	used   chan string // IDs
}

// New returns a Recorder. The caller must call Run.
func New(server *backend.Server) *Recorder {
	return &Recorder{server: server, used: make(chan string, queueLength)}
}

// RegisterPeer registers the service through which other voters reach the leader's Recorder.
func (r *Recorder) RegisterPeer(server *connect.Server) {
	skeinv1connect.RegisterTokenPeerServiceHandler(server, r)
}

// Used notes that a client has presented a valid token. It never blocks.
func (r *Recorder) Used(t *object.Token) {
	if !r.isOutdated(t) {
		return
	}
	select {
	case r.used <- t.Name:
	default: // the next use is recorded instead
	}
}

func (r *Recorder) isOutdated(t *object.Token) bool {
	return r.server.Cfg.Now().Sub(t.LastUsed).Abs() >= cluster.TokenUseInterval
}

// Run records the uses until ctx is done.
func (r *Recorder) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case id := <-r.used:
			_ = r.report(ctx, id) // the next use is recorded instead
		}
	}
}

func (r *Recorder) report(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	cfg := &r.server.Cfg
	leader := cfg.Consensus.Leader()
	if leader == cfg.Name || leader == "" {
		return r.record(ctx, id)
	}

	transport := connecthttp.NewTransport(&http.Client{Transport: cfg.Peers.Transport()}, "http://"+leader)
	client := skeinv1connect.NewTokenPeerServiceClient(connect.NewClient(transport))
	_, err := client.RecordTokenUse(ctx, &skeinv1.RecordTokenUseRequest{Id: id})
	return err
}

// RecordTokenUse implements TokenPeerService.
func (r *Recorder) RecordTokenUse(ctx context.Context, req *skeinv1.RecordTokenUseRequest) (*skeinv1.RecordTokenUseResponse, error) {
	if err := r.server.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return &skeinv1.RecordTokenUseResponse{}, r.record(ctx, req.GetId())
}

func (r *Recorder) record(ctx context.Context, id string) error {
	edit := func(live object.Object) (object.Object, error) {
		t := live.(*object.Token)
		if !r.isOutdated(t) {
			return nil, nil
		}
		t.LastUsed = r.server.Cfg.Now().UTC().Truncate(time.Second)
		return t, nil
	}

	change := store.Change{Key: state.Key{Kind: object.KindToken, Name: id}, MustExist: true, Edit: edit}
	_, err := r.server.Store.Change(ctx, store.Cluster(""), store.Options{}, change)
	return err
}
