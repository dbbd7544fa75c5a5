package agenttest

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"time"
)

// The parts of the shop, which is the Compose project of the model test of releases.
const (
	shopName = "shop"

	shopDB      = "db"
	shopMigrate = "migrate"
	shopWeb     = "web"
	shopWorker  = "worker"
	shopMailer  = "mailer"
	shopReport  = "report" // a scheduled task, which only scripted tests add
	// shopTemplates is a directory that the worker mounts. It is written while the worker runs, so
	// it has a version of its own.
	shopTemplates = "templates"
)

// shopServices lists the services that keep running.
var shopServices = []string{shopDB, shopWeb, shopWorker, shopMailer}

// shopParts lists everything whose version can be observed at any time.
var shopParts = append(slices.Clone(shopServices), shopTemplates)

var shopCompose = template.Must(template.New("").Parse(`name: shop
{{with .Settle}}x-skein: {trial: {settle: {{.}}, deadline: 30s{{if $.Unisolated}}, isolate: false{{end}}}
{{- if $.Updates}}, update: {mode: auto, window: "daily 00:00-23:59", min_age: 0, interval: 2s}{{end}}}{{end}}
x-service: &service
  restart: always
  healthcheck: {test: [CMD, check], interval: 1s, retries: 3}
  deploy: {update_config: {failure_action: rollback}}
services:
  db:
    <<: *service
    image: registry.test/{{.DB}}
    volumes: ["{{.Layout.Source "db"}}:/data"]
    {{- if .Layout.OnHost "db"}}{{template "pinned" .}}{{end}}
  migrate:
    image: registry.test/{{.App}}
    volumes: ["./migrations:/migrations{{index .Modes "migrations"}}"]
    depends_on: {db: {condition: service_healthy}}
  web:
    <<: *service
    image: registry.test/{{.App}}
    environment: {COLOR: "${SHOP_COLOR}", PORT: "{{.Port}}"}
    expose: [{{.Port}}]
    labels: {skein.dev/host: "${COMPOSE_PROJECT_NAME}.localhost", skein.dev/tls: "off"}
    volumes: ["./shared.conf:/shared.conf:ro", "./conf.d:/conf.d:ro"]
    deploy: {update_config: {order: start-first, failure_action: rollback}}
    depends_on: {migrate: {condition: service_completed_successfully}}
  worker:
    <<: *service
    image: registry.test/{{.App}}
    environment: {COLOR: "${SHOP_COLOR}"}
    {{- if .Layout.OnHost "uploads"}}{{template "pinned" .}}{{end}}
    volumes:
      - {{.Layout.Source "uploads"}}:/data
      - ./worker.conf:/worker.conf{{index .Modes "worker.conf"}}
      {{if .Templates}}- ./templates:/templates{{end}}
    depends_on: {migrate: {condition: service_completed_successfully}}
{{- if .Mailer}}
  mailer:
    <<: *service
    image: registry.test/{{.App}}
    volumes: ["./shared.conf:/shared.conf:ro"]
    {{if .Privileged}}privileged: true{{end}}
    {{- if .Profile}}
    profiles: [mail]
    {{- end}}
{{- end}}
volumes: {db: {{.Layout.Options "db"}}, uploads: {{.Layout.Options "uploads"}}}
{{- define "pinned"}}
    deploy: {update_config: {failure_action: rollback}, placement: {constraints: [node.hostname == {{.Layout.Node}}]}}
{{- end}}
`))

// shopFiles has the prefixes of the local files that belong to the version of each part.
var shopFiles = map[string][]string{
	shopMigrate:   {"migrations/"},
	shopWeb:       {"shared.conf", "conf.d/"},
	shopWorker:    {"worker.conf"},
	shopMailer:    {"shared.conf"},
	shopTemplates: {"templates/"},
}

// A checkout is the state of the shop's directory on a user's computer.
type checkout struct {
	App, DB    string // image references
	Color      string // a variable in .env
	Port       int
	Mailer     bool // the file has this service
	Privileged bool // the mailer requests host access
	Profile    bool // the mailer is in the profile "mail"
	Orphans    bool // an apply keeps the services that the file lacks
	Updates    bool // automatic updates are on; this needs Settle
	Unisolated bool // trials have outgoing traffic; this needs Settle
	Files      map[string]string
	Settle     time.Duration // of trials

	// These fields are the same throughout a history.
	Layout    layout
	Modes     map[string]string // ":ro" or "", by local path
	Templates bool              // the worker mounts this directory
}

func (c checkout) clone() checkout {
	c.Files = maps.Clone(c.Files)
	return c
}

func (c checkout) writeTo(dir string) error {
	var compose strings.Builder
	err := shopCompose.Execute(&compose, c)

	files := maps.Clone(c.Files)
	files["compose.yaml"] = compose.String()
	files[".env"] = "SHOP_COLOR=" + c.Color + "\n"
	for name, text := range files {
		path := filepath.Join(dir, name)
		err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o755))
		err = errors.Join(err, os.WriteFile(path, []byte(text), 0o644))
	}
	return err
}

// reference returns the image reference of a service.
func (c checkout) reference(service string) string {
	if service == shopDB {
		return c.DB
	}
	return c.App
}

// version returns the version of a part, if its image reference resolves to build.
func (c checkout) version(part, build string) version {
	v := version{}
	for name, text := range c.Files {
		if slices.ContainsFunc(shopFiles[part], func(prefix string) bool { return strings.HasPrefix(name, prefix) }) {
			v[name] = text
		}
	}

	switch part {
	case shopTemplates:
		return v
	case shopMailer:
		if !c.Mailer {
			return nil
		}
	case shopWeb:
		v["COLOR"] = c.Color
		v["PORT"] = strconv.Itoa(c.Port)
	case shopWorker:
		v["COLOR"] = c.Color
	}
	v["image"] = build
	return v
}

// A version is everything that decides what a service runs: its "image", its variables by name, and
// its files by local path. It is empty for a service that does not exist.
type version map[string]string

// flawMark precedes the name of a service in any input that makes this service fail.
const flawMark = "-breaks-"

func (v version) breaks(service string) bool {
	return slices.ContainsFunc(v.lines(), func(line string) bool { return strings.HasSuffix(line, flawMark+service) })
}

func (v version) lines() (lines []string) {
	for _, key := range slices.Sorted(maps.Keys(v)) {
		lines = append(lines, key+"="+v[key])
	}
	return lines
}

func (v version) String() string { return fmt.Sprintf("{%s}", strings.Join(v.lines(), " ")) }

// A choice lists the versions that the rules allow. It has more than one only where the rules leave
// the result open, such as for a service whose release was replaced halfway.
type choice []version

func (c choice) has(v version) bool {
	return slices.ContainsFunc(c, func(other version) bool { return maps.Equal(v, other) })
}

func (c choice) where(keep func(version) bool) choice {
	return slices.DeleteFunc(slices.Clone(c), func(v version) bool { return !keep(v) })
}

func (c choice) or(other choice) choice {
	return slices.Concat(c, other.where(func(v version) bool { return !c.has(v) }))
}

// working returns the versions with which a service does not fail.
func (c choice) working(service string) choice {
	return c.where(func(v version) bool { return !v.breaks(service) })
}

// A lineup has the allowed versions of each part of the shop.
type lineup map[string]choice

// mayFail reports whether any allowed version fails.
func (l lineup) mayFail() bool {
	for part, versions := range l {
		if len(versions.working(part)) < len(versions) {
			return true
		}
	}
	return false
}

// mustFail reports whether some service has no allowed version that works.
func (l lineup) mustFail() bool {
	for part, versions := range l {
		if len(versions.working(part)) == 0 {
			return true
		}
	}
	return false
}

// hasBrokenSite reports whether the site has a version that fails, and that was not rolled back.
func (l lineup) hasBrokenSite() bool { return len(l[shopWeb].working(shopWeb)) < len(l[shopWeb]) }
