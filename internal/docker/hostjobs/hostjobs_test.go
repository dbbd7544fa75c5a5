package hostjobs

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	gocmp "github.com/google/go-cmp/cmp"
)

var notes = Project{
	Name: "notes", Namespace: "notes", Directory: "/home/ana/notes", Files: []string{"/home/ana/notes/compose.yaml"},
	Containers: []Container{{"notes_db", "db"}, {"notes-web-1", "web"}}, Volumes: []string{"notes_data"},
}

// find returns the jobs of notes on a host with the files, as "FILE:LINE: replacement or advice".
func find(t *testing.T, files map[string]string) (found []string) {
	t.Helper()
	root := t.TempDir()
	for name, text := range files {
		name = filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		mode := os.FileMode(0o644)
		if strings.HasPrefix(text, "#!") {
			mode = 0o755
		}
		if err := os.WriteFile(name, []byte(text), mode); err != nil {
			t.Fatal(err)
		}
	}

	for _, job := range Find(root, []Project{notes}) {
		found = append(found, fmt.Sprintf("%s:%d: %s", job.File, job.Line, cmp.Or(job.Replacement, job.Advice)))
	}
	return found
}

func TestCommands(t *testing.T) {
	const exec = "skein -p notes exec -T db -- "
	for command, want := range map[string]string{
		`docker exec notes_db pg_dump app | gzip >/srv/dump.gz`:                   exec + `pg_dump app | gzip >/srv/dump.gz`,
		`/usr/bin/docker exec -it -u postgres notes_db sh -c 'pg_dump >/d'`:       `skein -p notes exec -T -u postgres db -- sh -c 'pg_dump >/d'`,
		`flock /run/l docker container exec "notes_db" true`:                      `flock /run/l ` + exec + `true`,
		`sh -c 'cd /home/ana/notes && docker compose exec -T db true' 2>&1`:       `sh -c 'cd /home/ana/notes && ` + exec + `true' 2>&1`,
		`docker-compose -f /home/ana/notes/compose.yaml restart web 2>/x`:         `skein -p notes restart web 2>/x`,
		`docker compose -p notes stop; tar c /srv; docker compose -p notes start`: `skein -p notes scale db=0 web=0; tar c /srv; skein -p notes scale db=1 web=1`,
		`docker stop -t 60 notes_db >/dev/null`:                                   `skein -p notes scale db=0 >/dev/null`,
		`docker restart notes_db other`:                                           `for db, use "skein -p notes restart db"`,
		`docker cp notes_db:/dump /srv`:                                           `with deploy/db in place`,
		`docker exec $(docker ps -qf name=db) pg_dump`:                            `Docker no longer runs notes_db`,
		`cd /home/ana/notes; docker compose pull && docker compose up -d`:         `remove it`,
		`docker run --rm --volumes-from notes_db busybox tar c /data`:             `no longer has mounts`,
		`docker run --rm -v notes_data:/v busybox tar c /v`:                       `add ":ro"`,
		`docker run --network=notes_default postgres pg_dump -h db`:               `no longer finds the services`,
		`for c in other notes_db; do docker exec "$c" true; done`:                 `use "skein -p notes exec -T db -- COMMAND"`,
		`docker kill -s HUP notes_db`:                                             `exec -T db -- sh -c 'kill -HUP 1'`,
		`docker kill notes_db -sSIGUSR1`:                                          `exec -T db -- sh -c 'kill -USR1 1'`,
		`docker compose -p notes kill --signal=1 db`:                              `exec -T db -- sh -c 'kill -1 1'`,
		`docker kill -s KILL notes_db`:                                            `scale db=0`,
		`docker stop $(docker ps -q) && tar c /var/lib/docker/volumes`:            `"docker ps" no longer lists notes`,

		`for d in /home/ana/*/; do (cd "$d" && docker compose restart); done`:          `for notes, use "skein -p notes restart"`,
		`for d in blog notes; do cd /home/ana/$d; docker compose restart; done`:        `for notes, use "skein -p notes restart"`,
		`for d in /srv/blog/ /home/ana/notes/; do cd $d; docker compose restart; done`: `for notes, use "skein -p notes restart"`,
		`for f in /home/ana/*/compose.yaml; do docker compose -f "$f" restart; done`:   `for notes, use "skein -p notes restart"`,
		`for d in blog wiki; do cd /home/ana/$d; docker compose restart; done`:         "",

		`docker exec notes_db dump && docker cp notes_db:/dump /srv`: `change "docker exec notes_db" to "skein -p notes exec -T db --"`,

		`docker rm $(docker ps -aq -f status=exited)`:                      "",
		`docker run --rm -v notes_data:/v:ro busybox tar c /v`:             "",
		`docker run --mount src=notes_data,dst=/v,readonly busybox true`:   "",
		`restic backup /var/lib/docker/volumes/notes_data /home/ana/notes`: "",
		`docker exec notes_db2 echo notes_db`:                              "",
		`docker exec notes_db true # skein: ignore`:                        "",
		`true # docker exec notes_db true`:                                 "",
		`echo docker exec notes_db`:                                        "",
		`cd /home/ana/notes2 && docker compose up -d`:                      "",
		`cd /home/ana/notes && docker compose -p other up -d`:              "",
		`docker -H ssh://other exec notes_db true`:                         "",
		`docker system prune -af`:                                          "",
		exec + `true`:                                                      "",
	} {
		got := strings.Join(find(t, map[string]string{"/etc/cron.d/nightly": "0 3 * * * root " + command}), "\n")
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s:\n got %s\nwant %s", command, got, want)
		}
	}
}

func TestJobHasItsUser(t *testing.T) {
	const command = "docker exec notes_db pg_dump\n"
	root := t.TempDir()
	if err := os.CopyFS(root, fstest.MapFS{
		"etc/cron.d/dump":                 {Data: []byte("0 3 * * * root " + command + "0 4 * * * bob /usr/local/bin/dump\n")},
		"etc/systemd/system/dump.service": {Data: []byte("ExecStart=" + command + "User=eve\n")},
		"usr/local/bin/dump":              {Data: []byte(command), Mode: 0o755},
		"var/spool/cron/crontabs/ana":     {Data: []byte("0 3 * * * " + command)},
	}); err != nil {
		t.Fatal(err)
	}

	var users []string
	for _, job := range Find(root, []Project{notes}) {
		users = append(users, job.User)
	}
	if got, want := strings.Join(users, " "), "root eve bob ana"; got != want {
		t.Errorf("the users are %s, want %s", got, want)
	}
}

func TestCommandsOfSkein(t *testing.T) {
	returning := notes
	returning.InDocker = true
	for command, want := range map[string]string{
		`skein -p notes exec -T db -- pg_dump -n other | gzip >/srv/dump.gz`: `run "docker compose exec -T" in /home/ana/notes instead`,
		`cd /home/ana/notes && /usr/bin/skein scale db=0`:                    `run "docker compose scale" in /home/ana/notes instead`,
		`cd /home/ana/notes && skein restart --namespace=other`:              "",
		`skein status --check -p notes`:                                      "",
		`docker exec notes_db pg_dump`:                                       "",
	} {
		s := &search{root: "/nonexistent", projects: []Project{returning}, visited: map[string]bool{}}
		var got string
		for _, c := range parse(command, 0, s.newShell("/etc/crontab", script)) {
			for _, change := range s.examine(c, 0) {
				got += change.advice
			}
		}
		if got != want {
			t.Errorf("%s:\n got %s\nwant %s", command, got, want)
		}
	}
}

func TestFilesAndTheirScripts(t *testing.T) {
	got := find(t, map[string]string{
		"/etc/passwd":                  "ana:x:1000:1000::/home/ana:/bin/sh\n",
		"/var/spool/cron/crontabs/ana": "MAILTO=ana\n@daily notes/backup.sh >>~/log\n\n# skein: ignore\n@daily docker restart notes_db\n@hourly cd notes && docker compose restart\n",
		"/home/ana/notes/backup.sh":    "#!/bin/sh\ncd \"$(dirname \"$0\")\"\n. ./settings\ndocker compose \\\n  exec -T db pg_dump\ndocker exec \"$WEB\" true\n./backup.sh\n",
		"/home/ana/notes/settings":     "WEB=notes-web-1\n",
		"/home/ana/log":                "docker exec notes_db true\n",
		"/home/ana/unused.sh":          "#!/bin/sh\ndocker exec notes_db true\n",
		"/etc/cron.daily/dump":         "#!/bin/sh\nsave notes_db\n",
		"/etc/crontab":                 "@daily root /bin/sh -e -u /srv/plain\n",
		"/srv/plain":                   "docker restart notes_db\n",
		"/etc/cron.daily/dump~":        "#!/bin/sh\ndocker exec notes_db true\n",
		"/usr/local/bin/save":          "#!/bin/sh\ndocker cp \"$1:/data\" /srv\n",

		"/etc/systemd/system/notes.service": "[Service]\nExecStart=-/usr/bin/docker compose restart db\nWorkingDirectory=/home/ana/notes\n",
		"/etc/systemd/system/other.service": "[Unit]\nDescription=docker restart notes_db\n[Service]\nExecStart=docker compose restart\n",
	})

	want := []string{
		`/etc/systemd/system/notes.service:2: ExecStart=-skein -p notes restart db`,
		`/home/ana/notes/backup.sh:4: skein -p notes exec -T db -- pg_dump`,
		`/home/ana/notes/backup.sh:6: use "skein -p notes exec -T web -- COMMAND"`,
		`/srv/plain:1: skein -p notes restart db`,
		`/usr/local/bin/save:2: use "skein -p notes cp", with deploy/db in place of the container`,
		`/var/spool/cron/crontabs/ana:6: @hourly cd notes && skein -p notes restart`,
	}
	if diff := gocmp.Diff(want, got); diff != "" {
		t.Errorf("jobs (-want +got):\n%s", diff)
	}
}

func FuzzLine(f *testing.F) {
	for _, seed := range []string{`docker exec -u`, "a=`docker compose -p notes exec`", `sh -c "docker stop $(x notes_db`, `$HOME/x '\`, "docker compose -p notes cp"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		s := &search{root: "/nonexistent", projects: []Project{notes}, visited: map[string]bool{}}
		var changes []change
		for _, c := range parse(text, 0, s.newShell("/etc/crontab", script)) {
			changes = append(changes, s.examine(c, 0)...)
		}
		s.report("file", line{text: text}, "root", changes)
	})
}
