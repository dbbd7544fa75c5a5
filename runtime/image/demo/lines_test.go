package main

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
)

func TestLinesResumeAfterLastCompleteLine(t *testing.T) {
	dir := t.TempDir()
	request := func(method, path string) string {
		t.Helper()
		r, err := newLines([]string{dir}) // each request simulates a restart
		if err != nil {
			t.Fatal(err)
		}
		s, _ := newServer("v1")
		s.role = r
		rec := httptest.NewRecorder()
		s.handler().ServeHTTP(rec, httptest.NewRequest(method, path, nil))
		if rec.Code != http.StatusOK {
			t.Errorf("%s %s returned %d %s, want 200", method, path, rec.Code, rec.Body)
		}
		return rec.Body.String()
	}
	if got := request("GET", "/lines") + request("POST", "/lines") + request("POST", "/lines"); got != "0\n1\n2\n" {
		t.Errorf("responses to GET, POST, POST = %q, want 0, 1, 2", got)
	}
	path := filepath.Join(dir, "lines")
	if err := os.WriteFile(path, []byte("1\n2\n3\n4"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := request("POST", "/lines"); got != "4\n" {
		t.Errorf("POST after a partial fourth line = %q, want 4", got)
	}
	request("POST", "/files?n=10&kb=1&every=5")
	if found, _ := filepath.Glob(filepath.Join(dir, "files", "*", "*")); len(found) != 2 {
		t.Errorf("POST /files wrote %v, want 2 files", found)
	}
	if err := os.WriteFile(path, []byte("1\n3\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := newLines([]string{dir}); err == nil {
		t.Error("newLines() accepted a file with a missing line")
	}
}
