package clusterbackups_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"filippo.io/age"
	"github.com/google/go-cmp/cmp"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/s3bucket"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const privateDestination = "s3://private/skein"

// A shopWithBucket is a shop with a schedule, whose store serves the bucket only by its host name.
type shopWithBucket struct {
	*world
	t        *testing.T
	advance  func(time.Duration)
	bucket   *clusterbackup.Bucket
	requests atomic.Int64
	denied   atomic.Bool

	admin, viewer skeinv1connect.VolumeBackupServiceClient
}

func (s *shopWithBucket) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func startShopWithBucket(t *testing.T) *shopWithBucket {
	s := &shopWithBucket{world: startShop(t), t: t}
	s.advance = s.StopClock()

	memory := s3mem.New()
	s.must(memory.CreateBucket("private"))
	store := gofakes3.New(memory, gofakes3.WithLogger(gofakes3.DiscardLog())).Server()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.requests.Add(1)
		if r.Host != "private.s3.test" || s.denied.Load() {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		r.URL.Path = "/private" + r.URL.Path
		store.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	transport := &http.Transport{DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
	}}
	t.Cleanup(transport.CloseIdleConnections)
	s.Server.ClusterBackups.SetTransport(transport)

	cfg := s3bucket.Config{Endpoint: "http://s3.test", Region: "us-east-1", AccessKey: "key", SecretKey: "secret", AddressingStyle: "virtual", Transport: transport}
	var err error
	s.bucket, err = clusterbackup.OpenBucket(privateDestination, cfg)
	s.must(err)

	identity, err := age.GenerateX25519Identity()
	s.must(err)
	key, err := clusterbackup.NewKey(func(w io.Writer) (io.WriteCloser, error) { return age.Encrypt(w, identity.Recipient()) })
	s.must(err)
	_, err = s.client.PutBackupSchedule(t.Context(), &skeinv1.PutBackupScheduleRequest{
		Destination: privateDestination, Namespace: "shop", Schedule: "@daily", KeepSeconds: 86400, Recipient: key.Recipient, EncryptedKey: key.Encrypted,
		Endpoint: cfg.Endpoint, Region: cfg.Region, AccessKey: cfg.AccessKey, SecretKey: cfg.SecretKey, AddressingStyle: cfg.AddressingStyle,
	})
	s.must(err)

	token, err := s.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "view", Namespace: "shop"})
	s.must(err)
	s.viewer = skeinv1connect.NewVolumeBackupServiceClient(s.Dial(s.Server.ClientHandler(), token.GetToken()))
	s.admin = skeinv1connect.NewVolumeBackupServiceClient(s.Dial(s.Server.SocketHandler(), ""))
	return s
}

func storedTime(hour int) time.Time { return time.Date(2020, 1, 1, hour, 0, 0, 0, time.UTC) }
func storedID(hour int) string      { return storedTime(hour).Format("2006-01-02T150405Z") + "-000000" }

// store writes an incremental backup whose files are empty. r has its cluster, and the names of
// its claims.
func (s *shopWithBucket) store(hour int, r clusterbackup.Record) {
	s.t.Helper()
	r.ID = storedID(hour)
	r.Time = storedTime(hour)
	r.Packs = &clusterbackup.Packs{Set: "0123456789abcdef"}
	r.Claims = r.HashClaims(r.Claims)
	r.Missing = r.HashClaims(r.Missing)
	r.Unfrozen = r.HashClaims(r.Unfrozen)
	r.Format = 2
	if r.Incomplete() {
		r.Format = 3
	}

	for _, name := range []string{"key.txt.age", "contents.json.age", "packs.txt", "volumes-1.list.zst.age"} {
		r.Files = append(r.Files, clusterbackup.File{Name: name, SHA256: fmt.Sprintf("%x", sha256.Sum256(nil))})
		s.must(s.bucket.Put(s.t.Context(), r.ID+"/"+name, strings.NewReader(""), 0))
	}
	data, err := json.Marshal(r)
	s.must(err)
	s.must(s.bucket.Put(s.t.Context(), r.ID+"/backup.json", bytes.NewReader(data), 0))
}

func (s *shopWithBucket) list(client skeinv1connect.VolumeBackupServiceClient, claim string) *skeinv1.ListBackupsResponse {
	s.t.Helper()
	out, err := client.ListBackups(s.t.Context(), &skeinv1.ListBackupsRequest{Namespace: "shop", Claim: claim, ClusterBackups: true})
	s.must(err)
	return out
}

// recordLast makes a backup the last one of the claim data.
func (s *shopWithBucket) recordLast(id string) {
	s.t.Helper()
	groups := []*skeinv1.RestoreGroup{{Namespace: "shop", Claims: []string{"data"}}}
	s.advance(time.Minute) // the volume must be older than the backup
	_, err := s.client.RecordClusterBackup(s.t.Context(), &skeinv1.RecordClusterBackupRequest{BackupId: id, Groups: groups})
	s.must(err)
}

func TestClusterBackupsOfAClaim(t *testing.T) {
	s := startShopWithBucket(t)
	origin, _, err := object.OriginOf(s.Consensus.Store())
	s.must(err)
	origin.UID = "origin"
	origin.AddAncestor("original", "")
	s.Put(origin)

	data := []string{"shop/data"}
	s.store(1, clusterbackup.Record{Cluster: "original", Claims: data})
	s.store(2, clusterbackup.Record{Cluster: "stranger", Claims: data})
	s.store(3, clusterbackup.Record{Cluster: "c1"}) // by release 0.4.0
	s.store(4, clusterbackup.Record{Cluster: "c1"})
	s.store(5, clusterbackup.Record{Cluster: "c1", Namespace: "blog"})
	s.store(6, clusterbackup.Record{Cluster: "c1", Claims: []string{"blog/data", "shop/wal"}})
	s.store(7, clusterbackup.Record{Cluster: "c1", Claims: []string{"shop/wal"}, Missing: data})
	s.store(8, clusterbackup.Record{Cluster: "c1", Claims: data, Unfrozen: data})
	s.store(9, clusterbackup.Record{Cluster: "c1", Claims: data})
	s.must(s.bucket.Remove(t.Context(), storedID(9)+"/key.txt.age"))
	s.recordLast(storedID(4))

	want := []*skeinv1.ClaimClusterBackup{
		{Problem: "key.txt.age is missing"}, {Unfrozen: true}, {Missing: true}, {}, {Uncertain: true}, {Inherited: true},
	}
	for i, hour := range []int{9, 8, 7, 4, 3, 1} {
		want[i].Id = storedID(hour)
		want[i].TimeUnixMs = storedTime(hour).UnixMilli()
		want[i].Destination = privateDestination
	}
	if diff := cmp.Diff(want, s.list(s.admin, "data").GetClusterBackups().GetBackups(), protocmp.Transform()); diff != "" {
		t.Errorf("as an administrator (-want +got):\n%s", diff)
	}

	want[0].Problem = "a file is missing or damaged"
	for _, b := range want {
		b.Destination = ""
	}
	if diff := cmp.Diff(want, s.list(s.viewer, "data").GetClusterBackups().GetBackups(), protocmp.Transform()); diff != "" {
		t.Errorf("as a viewer of the namespace (-want +got):\n%s", diff)
	}
}

func TestViewerCausesBoundedRequestsAndLearnsNoBucket(t *testing.T) {
	s := startShopWithBucket(t)
	for hour := range 5 {
		s.store(hour, clusterbackup.Record{Cluster: "c1", Claims: []string{"shop/data"}})
	}
	requestsOfManyCalls := func() int64 {
		s.requests.Store(0)
		for i := range 20 {
			s.list(s.viewer, fmt.Sprint("claim-", i))
		}
		return s.requests.Load()
	}

	if got := requestsOfManyCalls(); got != 11 {
		t.Errorf("the first calls caused %d requests, want a listing and two files of each backup", got)
	}
	s.advance(time.Minute)
	if got := requestsOfManyCalls(); got != 1 {
		t.Errorf("a minute later, the calls caused %d requests, want only a listing", got)
	}

	s.denied.Store(true)
	s.advance(time.Minute)
	if got := requestsOfManyCalls(); got != 1 {
		t.Errorf("calls that fail caused %d requests, want 1", got)
	}
	if out := s.list(s.viewer, "data"); len(out.GetClusterBackups().GetNotices()) != 1 || strings.Contains(out.String(), "private") {
		t.Errorf("the viewer got %v, want a notice without the bucket's name", out)
	}
	if out := s.list(s.admin, "data"); !strings.Contains(out.String(), privateDestination) {
		t.Errorf("the administrator got %v, want the store's error", out)
	}
}

func TestBackupOutsideOfSchedulesIsListed(t *testing.T) {
	s := startShopWithBucket(t)
	s.recordLast(storedID(1))

	want := []*skeinv1.ClaimClusterBackup{{Id: storedID(1), TimeUnixMs: storedTime(1).UnixMilli(), Unlisted: true}}
	if diff := cmp.Diff(want, s.list(s.viewer, "data").GetClusterBackups().GetBackups(), protocmp.Transform()); diff != "" {
		t.Errorf("backups (-want +got):\n%s", diff)
	}
}

func TestClaimWithoutBackupsGetsAnError(t *testing.T) {
	s := startShopWithBucket(t)
	for name, req := range map[string]*skeinv1.ListBackupsRequest{
		"another namespace": {Namespace: "default", Claim: "data", ClusterBackups: true},
		"an earlier CLI":    {Namespace: "shop", Claim: "data"},
	} {
		_, err := s.admin.ListBackups(t.Context(), req)
		if info := apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitFailed); !strings.Contains(info.GetHint(), "--schedule") {
			t.Errorf("%s: the hint is %q, want a scheduled cluster backup", name, info.GetHint())
		}
	}
}

func TestVolumeRestoreRejectsAClusterBackup(t *testing.T) {
	w := startShop(t)
	client := skeinv1connect.NewVolumeBackupServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	stream, err := client.RestoreVolume(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	_ = stream.Send(&skeinv1.RestoreVolumeRequest{Start: &skeinv1.RestoreVolumeStart{Namespace: "shop", Claim: "data", From: storedID(1)}})

	_, err = stream.CloseAndReceive() // also returns an error of Send
	info := apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitFailed)
	if !strings.Contains(err.Error(), "is a cluster backup") || !strings.Contains(info.GetHint(), "skein backup restore") {
		t.Errorf("got %v with the hint %q, want the command for cluster backups", err, info.GetHint())
	}
}
