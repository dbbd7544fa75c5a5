//go:build lab

package labtest

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
)

// turnsProject serves its image's version, and has a mirrored volume and a directory. Its argument
// is a variable's value, which an undo changes.
const turnsProject = `
name: shop
services:
  migrate:
    image: app:latest
    command: [sh, -c, 'echo $$VERSION >/uploads/schema; sync']
    volumes: [uploads:/uploads]
  web:
    image: app:latest
    command: [sh, -c, 'mkdir -p /www; echo $$VERSION >/www/index.html; sleep 2; httpd -f -p 8000 -h /www']
    environment: {RELEASE: "%d"}
    ports: ["8090:8000"]
    stop_grace_period: 1s
    healthcheck: {test: 'wget -qO- http://127.0.0.1:8000/', interval: 1s, retries: 60}
    deploy: {update_config: {order: start-first}}
    depends_on: {migrate: {condition: service_completed_successfully}}
    volumes: [uploads:/uploads, cache:/cache]
volumes:
  uploads: {x-skein: {writers: many, mirrored: true, size: 64M}}
  cache: {x-skein: {writers: many, mirrored: false}}
`

func TestComposeRunsWhatWasApplied(t *testing.T) {
	l := startLab(t, 1)
	l.skein("create", "namespace", "shop")
	ci := []string{"--token", strings.TrimSpace(l.skein("token", "create", "--role", "edit", "-n", "shop", "--quiet")), "-n", "shop"}
	var laptop []string

	layer := guideLayer(t, map[string]string{"bin/sh": hostPrograms(t, "busybox")["bin/busybox"]})
	push := func(user []string, version int) {
		config := v1.Config{Env: []string{"PATH=/bin", fmt.Sprint("VERSION=", version)}}
		l.show(append([]string{"image", "push", "app:latest", "-f", saveGuideImage(t, "app:latest", empty.Image, layer, config)}, user...)...)
	}
	apply := func(user []string, release int) string { // from a new checkout
		dir := l.writeProjectFiles(map[string]string{"compose.yaml": fmt.Sprintf(turnsProject, release)})
		return l.show(append([]string{"apply", "-f", dir}, user...)...)
	}
	expect := func(when, versionAndSchema string) {
		t.Helper()
		got := l.skein("exec", "deploy/web", "-n", "shop", "--", "sh", "-c", "echo $VERSION $(cat /uploads/schema)")
		if strings.TrimSpace(got) != versionAndSchema {
			t.Fatalf("%s: the version and the schema are %q, want %q", when, got, versionAndSchema)
		}
	}

	push(ci, 1)
	apply(ci, 1)
	expect("CI's release", "1 1")
	l.show("volume", "snapshot", "uploads", "-n", "shop", "--name", "one")

	stop := turnsLoad(l, "http://"+l.nodes()["n1"].Status.Addresses[0].Address+":8090/")
	push(laptop, 2)
	apply(laptop, 2)
	if err := stop(); err != nil {
		t.Errorf("a request failed during the update: %v", err)
	}
	expect("the laptop's release", "2 2")

	l.show("rollout", "undo", "deploy/web", "-n", "shop")
	apply(ci, 2)
	expect("an apply after an undo", "2 2")

	l.show(append(revertArgs("uploads", "one"), "-n", "shop")...)
	expect("the revert", "2 1")
	contains(l, "apply", apply(laptop, 2), "ran before its data was replaced")
	expect("an apply after the revert", "2 2")

	if got := apply(ci, 2); strings.Contains(got, "created") {
		t.Errorf("an unchanged apply has created something:\n%s", got)
	}
}

// turnsLoad waits until url responds, and then requests it until stop is called or a request fails.
func turnsLoad(l *lab, url string) (stop func() error) {
	l.Helper()
	client := l.onHost("n1").Client(false)
	l.await(routerWait, "a response from "+url, func() string {
		if _, err := getBody(client, url); err != nil {
			return err.Error()
		}
		return ""
	})

	done := make(chan struct{})
	failure := make(chan error, 1)
	go func() {
		defer close(failure)
		for {
			select {
			case <-done:
				return
			case <-time.After(20 * time.Millisecond):
			}

			if _, err := getBody(client, url); err != nil {
				failure <- err
				return
			}
		}
	}()

	stop = sync.OnceValue(func() error {
		close(done)
		return <-failure
	})
	l.Cleanup(func() { _ = stop() }) // the test has already failed if this is the first call
	return stop
}
