package kubetest

import (
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/api/apitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// manualPage lists the differences. Each declared difference names one of its headings.
const manualPage = "../../../../docs/reference/kubernetes-api.md"

// TestReplay sends the scenarios to skein and compares the responses with those of kube-apiserver.
func TestReplay(t *testing.T) {
	if testing.Short() {
		t.Skip("the race detector covers the handlers in package kube")
	}
	manual, err := os.ReadFile(manualPage)
	if err != nil {
		t.Fatal(err)
	}
	var (
		same, different atomic.Int32
		running         sync.WaitGroup
	)
	for _, sc := range loadScenarios(t) {
		// The scenarios mostly wait for watches to end, so all run at once.
		running.Go(func() {
			t.Run(sc.name, func(t *testing.T) {
				recorded, err := readRecording(sc)
				if err != nil {
					t.Fatal(err)
				}
				for i, got := range startSkein(t).run(t, sc) {
					st := sc.steps[i]
					if st.Differs != "" && !strings.Contains(string(manual), "\n### "+st.Differs+"\n") {
						t.Errorf("step %d: the manual's list of differences has no heading %q", i+1, st.Differs)
					}
					if compare(t, i+1, st, recorded[i], got) {
						same.Add(1)
					} else {
						different.Add(1)
					}
				}
			})
		})
	}
	running.Wait()
	t.Logf("%d responses agree, %d differ", same.Load(), different.Load())
}

// compare reports whether two responses agree. It fails the test unless they differ exactly as the
// step declares.
func compare(t *testing.T, number int, st step, want, got response) bool {
	t.Helper()
	diff := func() string { return cmp.Diff(want, got, cmp.FilterPath(isMessage, cmp.Ignore())) }
	if diff() == "" {
		if st.Differs != "" {
			t.Errorf("step %d: %s: the declared difference %q does not exist", number, st.Do, st.Differs)
		}
		return true
	}
	if st.Differs != "" && st.At == nil {
		if got.Code != st.Code {
			t.Errorf("step %d: %s: got status %d, want %d: %s", number, st.Do, got.Code, st.Code, got.message)
		}
		return false
	}
	dropPaths(want.Body, st.At)
	dropPaths(got.Body, st.At)
	if d := diff(); d != "" {
		t.Errorf("step %d: %s (-kubernetes +skein):\n%s%s", number, st.Do, d, got.message)
	}
	return false
}

func isMessage(p cmp.Path) bool { return p.String() == "message" }

// startSkein starts an API server without controllers, like the one that was recorded.
func startSkein(t *testing.T) server {
	t.Helper()
	return serve(t, apitest.Start(t))
}

func serve(t *testing.T, w *apitest.World) server {
	t.Helper()
	admin, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "admin"})
	if err != nil {
		t.Fatal(err)
	}
	srv := httptest.NewServer(w.Server.ClientHandler())
	t.Cleanup(srv.Close)
	return server{name: "skein", url: srv.URL, token: admin.GetToken(), client: srv.Client()}
}
