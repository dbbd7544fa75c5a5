package backup

import (
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/encryption"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/clusterbackup/fulltest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A storedBackup describes a backup that a test writes.
type storedBackup struct {
	cluster, namespace string
	claims             string // NAMESPACE/NAME, separated by spaces
	restoredFrom       []string
	released           bool // the record is that of release 0.4.0
	otherKey           bool
}

func (b storedBackup) export() []*skeinv1.ExportClusterResponse {
	start := &skeinv1.ExportStart{ClusterId: b.cluster, RestoredFrom: b.restoredFrom}
	if b.released {
		start.ClusterId = "" // the contents of that release do not name the cluster
	}
	messages := []*skeinv1.ExportClusterResponse{{Message: &skeinv1.ExportClusterResponse_Start{Start: start}}}
	addPart := func(kind skeinv1.ExportPartKind, end *skeinv1.ExportPartEnd) {
		sum := sha256.Sum256([]byte("{}"))
		end.Sha256 = sum[:]
		messages = append(messages,
			&skeinv1.ExportClusterResponse{Message: &skeinv1.ExportClusterResponse_Part{Part: &skeinv1.ExportPart{Kind: kind}}},
			&skeinv1.ExportClusterResponse{Message: &skeinv1.ExportClusterResponse_Chunk{Chunk: []byte("{}")}},
			&skeinv1.ExportClusterResponse{Message: &skeinv1.ExportClusterResponse_PartEnd{PartEnd: end}})
	}
	addPart(skeinv1.ExportPartKind_EXPORT_PART_KIND_OBJECTS, &skeinv1.ExportPartEnd{})
	for claim := range strings.FieldsSeq(b.claims) {
		namespace, name, _ := strings.Cut(claim, "/")
		addPart(skeinv1.ExportPartKind_EXPORT_PART_KIND_VOLUMES, &skeinv1.ExportPartEnd{Namespace: namespace, Claims: []string{name}})
	}

	return append(messages, &skeinv1.ExportClusterResponse{Message: &skeinv1.ExportClusterResponse_Done{Done: true}})
}

// storeBackups writes backups an hour apart, oldest first, and returns their IDs.
func storeBackups(t *testing.T, backups []storedBackup) (*backupLocation, encryption.Keys, []string) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	location := &backupLocation{Store: clusterbackup.Dir(dir), name: dir}
	own, err := age.GenerateX25519Identity()
	check(err)
	other, err := age.GenerateX25519Identity()
	check(err)

	var ids []string
	for i, b := range backups {
		recipient := own.Recipient()
		if b.otherKey {
			recipient = other.Recipient()
		}
		key, err := clusterbackup.NewKey(func(w io.Writer) (io.WriteCloser, error) { return age.Encrypt(w, recipient) })
		check(err)
		id, err := fulltest.Backup{
			Time: time.Date(2026, 12, 20, i, 0, 0, 0, time.UTC), Namespace: b.namespace,
			Recipient: key.Recipient, EncryptedKey: key.Encrypted, Export: b.export(),
		}.Write(t.Context(), location)
		check(err)
		ids = append(ids, id)

		if b.released {
			file := filepath.Join(dir, id, "backup.json")
			data, err := os.ReadFile(file)
			check(err)
			var record clusterbackup.Record
			check(json.Unmarshal(data, &record))

			record.Cluster = b.cluster
			record.Claims = nil
			data, err = json.Marshal(record)
			check(err)
			check(os.WriteFile(file, data, 0o600))
		}
	}
	return location, encryption.Keys{Parsed: []age.Identity{own}}, ids
}

// commandLine returns a session that writes to out, and the parsed arguments of restore or resume.
func commandLine(t *testing.T, out io.Writer, line string) (*cmdutil.Session, *cli.Context) {
	t.Helper()
	flags := flag.NewFlagSet("backup", flag.ContinueOnError)
	flags.String("from", "", "")
	flags.Bool("all", false, "")
	flags.Bool("yes", false, "")
	namespace := flags.String("namespace", "", "")
	if err := flags.Parse(strings.Fields(line)); err != nil {
		t.Fatal(err)
	}
	c := cli.NewContext(cli.NewApp(), flags, nil)
	c.Context = t.Context()
	return &cmdutil.Session{Stdout: out, Stderr: out, RawStderr: out, NamespaceSet: *namespace != "", Now: time.Now}, c
}

func TestChoiceAmongSeveralClusters(t *testing.T) {
	old := storedBackup{cluster: "old", claims: "shop/data blog/posts"}
	empty := storedBackup{cluster: "new"}
	for name, tt := range map[string]struct {
		backups []storedBackup
		args    string
		chosen  int
		refusal string
		silent  bool
	}{
		"one cluster":             {backups: []storedBackup{old, {cluster: "old"}}, chosen: 1, silent: true},
		"empty new cluster":       {backups: []storedBackup{old, empty, empty}, refusal: "shop/data"},
		"--from latest":           {backups: []storedBackup{old, empty}, args: "--from latest", refusal: "shop/data"},
		"--from the older":        {backups: []storedBackup{old, empty}, args: "--from 2026-12-20T00", chosen: 0},
		"--from the newest":       {backups: []storedBackup{old, empty}, args: "--from 2026-12-20T01", chosen: 1},
		"same claims":             {backups: []storedBackup{old, {cluster: "new", claims: old.claims}}, chosen: 1},
		"restored from the other": {backups: []storedBackup{old, {cluster: "new", restoredFrom: []string{"old"}}}, chosen: 1},
		"restored from a third":   {backups: []storedBackup{old, {cluster: "new", restoredFrom: []string{"third"}}}, refusal: "shop/data"},
		"claim deleted earlier":   {backups: []storedBackup{old, {cluster: "old"}, empty}, chosen: 2},
		"namespace that is whole": {backups: []storedBackup{old, {cluster: "new", claims: "shop/data"}}, args: "--namespace shop", chosen: 1},
		"namespace that lacks":    {backups: []storedBackup{old, {cluster: "new", claims: "shop/data"}}, args: "--namespace blog", refusal: "lacks blog/posts,"},
		"other has only a namespace": {
			backups: []storedBackup{{cluster: "old", namespace: "shop", claims: "shop/data"}, empty}, refusal: "lacks shop/data,",
		},
		"other has another namespace": {
			backups: []storedBackup{{cluster: "old", namespace: "shop", claims: "shop/data"}, empty}, args: "--namespace blog", chosen: 1, silent: true,
		},
		"newer backup of a namespace": {
			backups: []storedBackup{old, {cluster: "old", namespace: "shop"}, {cluster: "new", claims: "blog/posts"}}, chosen: 2,
		},
		"another key": {
			backups: []storedBackup{{cluster: "old", claims: old.claims, otherKey: true}, empty}, args: "--namespace shop", refusal: "lacks 1 claim,",
		},
		"another key and the same claims": {
			backups: []storedBackup{{cluster: "old", claims: old.claims, otherKey: true}, {cluster: "new", claims: old.claims}}, chosen: 1,
		},
		"released backup": {
			backups: []storedBackup{{cluster: "old", claims: "shop/data", released: true}, empty}, refusal: "lacks shop/data,",
		},
		"released backups with the same claims": {
			backups: []storedBackup{{cluster: "old", claims: "shop/data", released: true}, {cluster: "new", claims: "shop/data", released: true}}, chosen: 1,
		},
		"released backup with another key": {
			backups: []storedBackup{{cluster: "old", claims: "shop/data", released: true, otherKey: true}, empty}, refusal: "cannot check",
		},
		"released backup without volumes": {backups: []storedBackup{{cluster: "old", released: true, otherKey: true}, empty}, chosen: 1},
	} {
		t.Run(name, func(t *testing.T) {
			location, keys, ids := storeBackups(t, tt.backups)
			var out strings.Builder
			s, c := commandLine(t, &out, tt.args)
			got, err := openChosenBackup(s, c, location, keys)

			if warned := strings.Contains(out.String(), "several clusters"); warned == tt.silent {
				t.Errorf("the output is %q, want a warning: %t", out.String(), !tt.silent)
			}
			if tt.refusal == "" {
				if err != nil || got.Record.ID != ids[tt.chosen] {
					t.Errorf("got %v, %v; want backup %s", got, err, ids[tt.chosen])
				}
				return
			}
			if err == nil {
				t.Fatalf("chose backup %s, want a refusal", got.Record.ID)
			}
			if f := clierr.From(err); !strings.Contains(f.Message, tt.refusal) || !strings.Contains(f.Hint, "--from "+ids[0]) {
				t.Errorf("got %+v, want %q and a hint with backup %s", f, tt.refusal, ids[0])
			}
		})
	}
}

func TestWrongKeyShowsTheOtherClusters(t *testing.T) {
	location, keys, ids := storeBackups(t, []storedBackup{{cluster: "old"}, {cluster: "new", otherKey: true}})
	var out strings.Builder
	s, c := commandLine(t, &out, "")
	if _, err := openChosenBackup(s, c, location, keys); err == nil || !strings.Contains(out.String(), "cluster old: backup "+ids[0]) {
		t.Errorf("got error %v and the output %q, want a failure and the older backup", err, out.String())
	}
}

func TestGapsNameTheLastCopiesNewestFirst(t *testing.T) {
	location, keys, ids := storeBackups(t, []storedBackup{
		{cluster: "ancestor", claims: "shop/a shop/b", released: true},
		{cluster: "own", claims: "shop/b shop/c"},
		{cluster: "stranger", claims: "shop/a shop/d"},
		{cluster: "own", restoredFrom: []string{"ancestor"}},
	})
	s, c := commandLine(t, io.Discard, "--namespace shop --from 2026-12-20T03")
	b, err := openChosenBackup(s, c, location, keys)
	if err != nil {
		t.Fatal(err)
	}
	b.Contents.Missing = []clusterbackup.MissingData{
		{Namespace: "shop", Claims: []string{"d"}},
		{Namespace: "shop", Claims: []string{"a", "b", "c"}},
		{Namespace: "blog", Claims: []string{"posts"}},
	}

	var got []string
	for _, g := range b.gaps(t.Context()) {
		id := "none"
		if g.last != nil {
			id = g.last.ID
		}
		got = append(got, fmt.Sprintf("%v %s", g.Claims, id))
	}
	if diff := cmp.Diff([]string{"[b c] " + ids[1], "[a] " + ids[0], "[d] none"}, got); diff != "" {
		t.Errorf("gaps (-want +got):\n%s", diff)
	}
}
