package backupdestinations_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"filippo.io/age"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/backupdestinations"
	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/storetest"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	rpc "github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

type prepareRequest = skeinv1.PrepareBackupDestinationRequest

// A world is the leader n1, with clients for an administrator.
type world struct {
	*apitest.World
	rpc.BackupDestinationServiceClient
	rpc.ClusterBackupServiceClient
	server *backupdestinations.Server
}

func start(t *testing.T) *world {
	w := apitest.Start(t)
	client := w.Dial(w.Server.SocketHandler(), "")
	return &world{w, rpc.NewBackupDestinationServiceClient(client), rpc.NewClusterBackupServiceClient(client), w.Server.ClusterBackups.Destinations}
}

func (w *world) must(err error) {
	w.T.Helper()
	if err != nil {
		w.T.Fatal(err)
	}
}

type peers struct {
	apitest.NoPeers
	transport http.RoundTripper
	voter     bool
}

func (p peers) Transport() http.RoundTripper { return p.transport }

func (p peers) Votes(string) bool { return p.voter }

// addNode adds the node n2, whose host has the boot ID "boot2".
func (w *world) addNode() *apitest.World {
	n2 := apitest.Start(w.T)
	n2.Backend.Cfg.Name = "n2"
	n2.Backend.Cfg.Peers = peers{voter: true}

	server := httptest.NewUnstartedServer(n2.Server.NodeHandler())
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	w.T.Cleanup(server.Close)

	transport := &http.Transport{Protocols: server.Config.Protocols, DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
	}}
	w.T.Cleanup(transport.CloseIdleConnections)
	w.Backend.Cfg.Peers = peers{transport: transport}

	node := peer.NewNode("n2", "f2", netip.MustParseAddrPort("192.0.2.2:7373"), "node2", time.Now())
	node.Status.NodeInfo.BootID = "boot2"
	w.Put(node)
	return n2
}

func (w *world) prepare(req *prepareRequest) *skeinv1.PrepareBackupDestinationResponse {
	w.T.Helper()
	resp, err := w.PrepareBackupDestination(w.T.Context(), req)
	w.must(err)
	return resp
}

func (w *world) open(dir, node string) clusterbackup.Store {
	w.T.Helper()
	w.prepare(&prepareRequest{Destination: dir, Target: &skeinv1.ScheduleTarget{Node: node}})
	store, err := w.server.Open(backupdestinations.Place{Destination: dir, Node: node})
	w.must(err)
	return store
}

func (w *world) schedule(destination string, target *skeinv1.ScheduleTarget) (*cluster.BackupSchedule, error) {
	w.T.Helper()
	identity, err := age.GenerateX25519Identity()
	w.must(err)
	key, err := clusterbackup.NewKey(func(w io.Writer) (io.WriteCloser, error) { return age.Encrypt(w, identity.Recipient()) })
	w.must(err)

	resp, err := w.PutBackupSchedule(w.T.Context(), &skeinv1.PutBackupScheduleRequest{
		Destination: destination, Target: target, Schedule: "@daily", KeepSeconds: 1, Retention: &skeinv1.BackupRetention{MinCount: new(int64(1))},
		Recipient: key.Recipient, EncryptedKey: key.Encrypted, KeyFingerprint: []byte("fingerprint"),
	})
	if err != nil {
		return nil, err
	}
	row, _ := w.Consensus.Store().Get(state.Key{Kind: cluster.KindBackupSchedule, Name: resp.GetSchedule().GetName()})
	return object.Decode[cluster.BackupSchedule](row)
}

// checkRuns checks that two backups of a schedule succeed, and pass its checks.
func (w *world) checkRuns(b *cluster.BackupSchedule) {
	w.T.Helper()
	backups := w.Server.ClusterBackups
	advance := w.StopClock()
	var ids []string
	for range 2 {
		advance(time.Hour)
		record, _, err := backups.CreateBackup(w.T.Context(), b)
		w.must(err)
		ids = append(ids, record.ID)
	}

	pruned, err := backups.PruneBackups(w.T.Context(), b, ids[1])
	w.must(err)
	if pruned.Damaged > 0 {
		w.T.Errorf("PruneBackups() = %+v", pruned)
	}
	if check, err := backups.CheckPacks(w.T.Context(), b, "", time.Minute); err != nil || !check.Done || check.Damaged > 0 {
		w.T.Errorf("CheckPacks() = %+v, %v", check, err)
	}
}

func (w *world) wantError(err error, text string) {
	w.T.Helper()
	if err == nil || !strings.Contains(err.Error()+"; "+apitest.Hint(err), text) {
		w.T.Errorf("got the error %v, want %q", err, text)
	}
}

func TestStore(t *testing.T) {
	t.Parallel()
	for _, node := range []string{"n1", "n2"} {
		t.Run(node, func(t *testing.T) {
			w := start(t)
			w.addNode()
			storetest.Run(t, func(t *testing.T) clusterbackup.Store { return w.open(t.TempDir(), node) })
		})
	}
}

func TestErrorsOfAnotherNode(t *testing.T) {
	t.Parallel()
	w := start(t)
	n2 := w.addNode()
	dir := filepath.Join(t.TempDir(), "usb")
	store := w.open(dir, "n2")
	storetest.Put(t, store, storetest.Record, nil)

	w.wantError(apitest.ErrorOf(store.Open(t.Context(), "../secret")), "is not a file of a backup")

	w.must(os.Rename(dir, dir+"-away"))
	if _, err := store.Open(t.Context(), storetest.Record); !errors.Is(err, clusterbackup.ErrUnmarked) || errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Open() without the disk = %v, want ErrUnmarked", err)
	}

	other := w.open(dir, "n2")
	if err := store.Put(t.Context(), storetest.Pack, bytes.NewReader(storetest.Data(8<<20)), 0); !errors.Is(err, clusterbackup.ErrOtherDisk) {
		t.Errorf("Put() on another disk = %v, want ErrOtherDisk", err)
	}
	storetest.CheckList(t, other, map[string]int64{})

	n2.Backend.Cfg.Peers = peers{voter: false}
	w.wantError(apitest.ErrorOf(other.List(t.Context())), "is not a voter")
}

func TestChoiceOfTheNode(t *testing.T) {
	t.Parallel()
	w := start(t)
	dir := t.TempDir()
	onN2 := &skeinv1.ClientHost{BootId: "boot2"}
	check := func(req *prepareRequest, want string) {
		t.Helper()
		req.Destination = dir
		resp, err := w.PrepareBackupDestination(t.Context(), req)
		if err != nil || resp.GetTarget().GetNode() != want {
			w.wantError(err, want)
		}
	}

	check(&prepareRequest{}, "n1")
	check(&prepareRequest{WasRelative: true}, "give the absolute path")

	w.addNode()
	check(&prepareRequest{}, "add --node with one of")
	check(&prepareRequest{Host: onN2, WasRelative: true}, "n2")
	check(&prepareRequest{Host: onN2, Target: &skeinv1.ScheduleTarget{Node: "n1"}}, "n1")
	check(&prepareRequest{Target: &skeinv1.ScheduleTarget{Node: "n3"}}, `node "n3" not found`)
}

func TestScheduleNeedsItsDisk(t *testing.T) {
	t.Parallel()
	w := start(t)
	w.addNode()
	mountPoint := filepath.Join(t.TempDir(), "usb")
	dir := filepath.Join(mountPoint, "skein")
	target := &skeinv1.ScheduleTarget{Node: "n2"}

	w.wantError(apitest.ErrorOf(w.schedule(dir, target)), "is not marked")
	w.prepare(&prepareRequest{Destination: dir, Target: target})
	b, err := w.schedule(dir, target)
	w.must(err)
	w.checkRuns(b)

	w.must(os.Rename(mountPoint, mountPoint+"-away"))
	_, _, err = w.Server.ClusterBackups.CreateBackup(t.Context(), b)
	w.wantError(err, "may not be mounted; mount the disk")
	if !w.prepare(&prepareRequest{Destination: dir, Target: target}).GetEmptied() {
		t.Error("the vanished backups were not noticed")
	}
	if _, err := os.Stat(mountPoint); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("something was written without the disk (%v)", err)
	}

	w.prepare(&prepareRequest{Destination: dir, Target: target, AllowEmpty: true})
	w.checkRuns(b)
}

func TestOnlyNodeReplacesALostOne(t *testing.T) {
	t.Parallel()
	w := start(t)
	w.addNode()
	dir := t.TempDir()
	w.open(dir, "n2")
	b, err := w.schedule(dir, &skeinv1.ScheduleTarget{Node: "n2"})
	w.must(err)

	_, err = w.Consensus.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{object.Delete(state.Key{Kind: object.KindNode, Name: "n2"}, object.AnyVersion)}})
	w.must(err)
	w.checkRuns(b)
	if next, err := w.schedule(dir, &skeinv1.ScheduleTarget{Node: "n1"}); err != nil || next.Name != b.Name {
		t.Errorf("the schedule %s was not replaced: got %v, %v", b.Name, next, err)
	}
}

func TestDataDirectory(t *testing.T) {
	t.Parallel()
	w := start(t)
	data := t.TempDir()
	if w.prepare(&prepareRequest{Destination: t.TempDir()}).GetSharesDisk() {
		t.Error("a node without data shares its disk")
	}

	w.server.SetDataDirs(data)
	if !w.prepare(&prepareRequest{Destination: t.TempDir()}).GetSharesDisk() {
		t.Error("the disk of the data directory was not recognized")
	}
	w.wantError(apitest.ErrorOf(w.PrepareBackupDestination(t.Context(), &prepareRequest{Destination: data + "/backups"})), "is inside skein's directory")
}

func TestDirectoryRequiresHostAccess(t *testing.T) {
	t.Parallel()
	w := start(t)
	editor := backend.WithCaller(t.Context(), backend.RootCaller("n1", backend.RoleEdit))

	_, err := w.server.Resolve(editor, t.TempDir(), &skeinv1.ScheduleTarget{Node: "n1"})
	if code, _, _ := w.Backend.Explain(editor, err); code != connect.CodePermissionDenied {
		t.Errorf("got %v", err)
	}
}

func TestOlderNodeHoldsBackSchedules(t *testing.T) {
	t.Parallel()
	w := start(t)
	w.Backend.Cfg.Format = func() uint32 { return 16 }
	w.wantError(apitest.ErrorOf(w.schedule(t.TempDir(), &skeinv1.ScheduleTarget{Node: "n1"})), "upgrade every node first")
}
