package cli

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strconv"
	"testing"

	"filippo.io/age"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/rogpeppe/go-internal/testscript"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/extract/extracttest"
)

// TestScriptsWithoutCluster runs the scripts that only read backups. They can use these commands:
//
//	code N skein …               run the command and expect exit code N
//	save KIND DIRECTORY CLAIM…   back up volumes/CLAIM/data for $RECIPIENT, and set $ID
//	hosted CODE                  serve an empty bucket at bkt.s3.test, through $HTTP_PROXY; answer
//	                             requests for any other host with the error CODE
func TestScriptsWithoutCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("each command takes 0.25 s to start under the race detector")
	}
	testscript.Run(t, testscript.Params{
		Dir: "testdata/offline",
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"code":   expectExitCode,
			"save":   saveClusterBackup,
			"hosted": serveHostedBucket,
		},
	})
}

func expectExitCode(ts *testscript.TestScript, _ bool, args []string) {
	got := 0
	var exit *exec.ExitError
	if err := ts.Exec(args[1], args[2:]...); errors.As(err, &exit) {
		got = exit.ExitCode()
	} else {
		ts.Check(err)
	}
	if strconv.Itoa(got) != args[0] {
		ts.Fatalf("exit code %d, want %s", got, args[0])
	}
}

func saveClusterBackup(ts *testscript.TestScript, _ bool, args []string) {
	recipient, err := age.ParseX25519Recipient(ts.Getenv("RECIPIENT"))
	ts.Check(err)
	group := extracttest.Group{Dir: ts.MkAbs("volumes"), Claims: args[2:], Recipient: recipient}
	record, err := group.BackUp(context.Background(), clusterbackup.Dir(ts.MkAbs(args[1])), extracttest.Kind(args[0]))
	ts.Check(err)
	ts.Setenv("ID", record.ID)
}

func serveHostedBucket(ts *testscript.TestScript, _ bool, args []string) {
	memory := s3mem.New()
	ts.Check(memory.CreateBucket("bkt"))
	store := gofakes3.New(memory, gofakes3.WithLogger(gofakes3.DiscardLog())).Server()

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Host != "bkt.s3.test" {
			w.WriteHeader(http.StatusForbidden)
			_, _ = io.WriteString(w, "<Error><Code>"+args[0]+"</Code><Message>refused</Message></Error>")
			return
		}
		r.URL.Path = "/bkt" + r.URL.Path
		store.ServeHTTP(w, r)
	}))
	ts.Defer(server.Close)
	ts.Setenv("HTTP_PROXY", server.URL)
}
