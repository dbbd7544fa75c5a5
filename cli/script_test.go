package cli

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/rogpeppe/go-internal/testscript"

	"github.com/skein-dev/skein/cli/internal/clitest"
	"github.com/skein-dev/skein/internal/signals/interrupt"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){"skein": func() {
		os.Exit(Run(interrupt.Context(), os.Args[1:], Console{In: os.Stdin, Out: os.Stdout, Err: os.Stderr}))
	}})
}

// concurrentScripts are the scripts for commands that run work concurrently.
var concurrentScripts = []string{
	"testdata/script/apply.txtar", "testdata/script/exec.txtar", "testdata/script/logs.txtar", "testdata/script/run.txtar",
	"testdata/script/wait.txtar", "testdata/script/watch.txtar",
}

// TestScripts runs the CLI as a user would. Each script has its own fake cluster, reachable at
// $SKEIN_SOCKET, and over TLS at $SERVER with $TOKEN and the CA in ca.pem. A second cluster at
// $STRANGER uses the CA in other.pem. Scripts can use these commands:
//
//	code N skein …    run the command and expect exit code N
//	mode NAME         set the mode of the fake cluster
//	asked             print the requests received since the last call
//	received FILE     check that the imported image equals FILE
//	saved CLAIM FILE  write a backup of CLAIM to FILE
//	utf16 SRC DST     copy SRC to DST as UTF-16, as PowerShell saves files
//	web FILE          serve FILE and page.html at $WEB
func TestScripts(t *testing.T) {
	scripts, err := filepath.Glob("testdata/script/*.txtar")
	if err != nil {
		t.Fatal(err)
	}
	if testing.Short() { // under the race detector, each of the 900 commands takes 0.25 s to start
		scripts = concurrentScripts
	}
	testscript.Run(t, testscript.Params{
		Files: scripts,
		Setup: func(env *testscript.Env) error {
			f := newFake()
			env.Values["fake"] = f
			return setupCluster(env, f)
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"code": func(ts *testscript.TestScript, _ bool, args []string) {
				want, err := strconv.Atoi(args[0])
				ts.Check(err)
				got := 0
				var exit *exec.ExitError
				if err := ts.Exec(args[1], args[2:]...); errors.As(err, &exit) {
					got = exit.ExitCode()
				} else if err != nil {
					ts.Fatalf("%v", err)
				}
				if got != want {
					ts.Fatalf("exit code %d, want %d", got, want)
				}
			},
			"mode": func(ts *testscript.TestScript, _ bool, args []string) {
				f := ts.Value("fake").(*fake)
				f.mu.Lock()
				defer f.mu.Unlock()
				f.mode = args[0]
			},
			"asked": func(ts *testscript.TestScript, _ bool, _ []string) {
				_, err := io.WriteString(ts.Stdout(), strings.Join(append(ts.Value("fake").(*fake).takeRequests(), ""), "\n"))
				ts.Check(err)
			},
			"saved": func(ts *testscript.TestScript, _ bool, args []string) {
				data, err := os.ReadFile(clitest.BackupFile(t, args[0], args[2:]...))
				ts.Check(err)
				ts.Check(os.WriteFile(ts.MkAbs(args[1]), data, 0o600))
			},
			"utf16": func(ts *testscript.TestScript, _ bool, args []string) {
				data := []byte{0xff, 0xfe}
				for _, unit := range utf16.Encode([]rune(ts.ReadFile(args[0]))) {
					data = binary.LittleEndian.AppendUint16(data, unit)
				}
				ts.Check(os.WriteFile(ts.MkAbs(args[1]), data, 0o600))
			},
			"web": func(ts *testscript.TestScript, _ bool, args []string) {
				text := ts.ReadFile(args[0])
				server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					switch r.URL.Path {
					case "/" + args[0]:
						_, _ = io.WriteString(w, text)
					case "/page.html":
						w.Header().Set("Content-Type", "text/html; charset=utf-8")
						_, _ = io.WriteString(w, "<html>"+text)
					default:
						http.NotFound(w, r)
					}
				}))
				ts.Defer(server.Close)
				ts.Setenv("WEB", server.URL)
			},
			"received": func(ts *testscript.TestScript, _ bool, args []string) {
				f := ts.Value("fake").(*fake)
				f.mu.Lock()
				got := string(f.image)
				f.mu.Unlock()
				if got != ts.ReadFile(args[0]) {
					ts.Fatalf("received %d bytes, want the contents of %s", len(got), args[0])
				}
			},
		},
	})
}

func setupCluster(env *testscript.Env, f *fake) error {
	dir, err := os.MkdirTemp("", "sk") // keep it short: a socket path is limited to 107 bytes
	if err != nil {
		return err
	}
	env.Defer(func() { os.RemoveAll(dir) })
	socket := filepath.Join(dir, "s")
	unix, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	address, ca, err := serveTLS(env, f, unix)
	if err != nil {
		return err
	}
	f.mu.Lock()
	f.token = clitest.UserToken(ca)
	f.mu.Unlock()
	otherAddress, otherCA, err := serveTLS(env, newFake())
	if err != nil {
		return err
	}
	env.Vars = append(env.Vars,
		"SKEIN_SOCKET="+socket, "SERVER=https://"+address, "STRANGER=https://"+otherAddress, "TOKEN="+f.secret(),
		"SKEIN_CONFIG="+filepath.Join(env.WorkDir, "config.json"), "TERM=xterm",
		"GOGC=400",                 // otherwise GC during initialization takes a fifth of a command's CPU time
		"GORACE=atexit_sleep_ms=0") // otherwise each command takes a second longer

	return errors.Join(
		os.WriteFile(filepath.Join(env.WorkDir, "ca.pem"), []byte(ca), 0o600),
		os.WriteFile(filepath.Join(env.WorkDir, "other.pem"), []byte(otherCA), 0o600),
	)
}

// serveTLS serves f over TLS on a new port, like a node, and on any extra listeners.
func serveTLS(env *testscript.Env, f *fake, extra ...net.Listener) (address, caPEM string, err error) {
	certificate, caPEM, err := clitest.NewCertificate()
	if err != nil {
		return "", "", err
	}
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", "", err
	}
	secure := tls.NewListener(tcp, &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{certificate}, NextProtos: []string{"h2"},
	})
	env.Defer(serve(f, append(extra, secure)...))
	return tcp.Addr().String(), caPEM, nil
}

// serve serves f on every listener until the returned function is called.
func serve(f *fake, listeners ...net.Listener) func() {
	server := connect.NewServer(f.intercept)
	skeinv1connect.RegisterClusterServiceHandler(server, f)
	skeinv1connect.RegisterInsideServiceHandler(server, f)
	skeinv1connect.RegisterExplainServiceHandler(server, f)
	skeinv1connect.RegisterPlacementServiceHandler(server, &fakePlacement{fake: f})
	skeinv1connect.RegisterMaintenanceServiceHandler(server, &fakeMaintenance{fake: f})
	skeinv1connect.RegisterPathMoveServiceHandler(server, fakePathMoves{})
	skeinv1connect.RegisterStorageServiceHandler(server, f)
	skeinv1connect.RegisterVolumeServiceHandler(server, f)
	skeinv1connect.RegisterVolumeBackupServiceHandler(server, f)
	skeinv1connect.RegisterVolumeSnapshotServiceHandler(server, fakeSnapshots{fake: f})
	skeinv1connect.RegisterClusterBackupServiceHandler(server, fakeBackupSchedules{fakeClusterBackups{fake: f}})
	skeinv1connect.RegisterVolumeSnapshotReadServiceHandler(server, fakeSnapshotFiles{})
	skeinv1connect.RegisterImageServiceHandler(server, f)
	skeinv1connect.RegisterNotificationServiceHandler(server, fakeNotifications{})
	skeinv1connect.RegisterDNSServiceHandler(server, fakeDNS{})
	skeinv1connect.RegisterProjectNetworkServiceHandler(server, fakeNetworks{fake: f})
	skeinv1connect.RegisterRolloutServiceHandler(server, f)
	skeinv1connect.RegisterDockerProjectServiceHandler(server, fakeDockerProjects{})
	skeinv1connect.RegisterUnknownVolumeServiceHandler(server, fakeUnknownVolumes{})
	skeinv1connect.RegisterProjectCopyServiceHandler(server, fakeCopies{})
	mux := http.NewServeMux()
	connecthttp.Mount(mux, server, connecthttp.WithReadMaxBytes(0))
	web := &http.Server{Handler: mux, Protocols: new(http.Protocols), ErrorLog: log.New(io.Discard, "", 0), ReadHeaderTimeout: time.Minute}
	web.Protocols.SetHTTP2(true)
	web.Protocols.SetUnencryptedHTTP2(true)
	done := make(chan struct{}, len(listeners))
	for _, listener := range listeners {
		go func() {
			_ = web.Serve(listener) // stopped by Close below
			done <- struct{}{}
		}()
	}
	return func() {
		_ = web.Close()
		for range listeners {
			<-done
		}
	}
}
