//go:build lab && hosts

package labtest

import (
	"fmt"
	"strings"
	"testing"
)

const (
	dockerVolumes = "/var/lib/docker/volumes"
	notesUploads  = dockerVolumes + "/notes_uploads/_data"
	labBusybox    = "registry.test:5000/busybox"
)

// ownerBackups are the ways in which the owner of a server saves the volume notes_uploads.
type ownerBackups struct{ *dockerServer }

// startOwnerBackups creates a repository of restic, and two containers that keep the volume mounted.
func (s *dockerServer) startOwnerBackups() ownerBackups {
	s.onWorkstation("scp -q ../../../.cache/restic/bin/restic h1:/usr/local/bin")
	s.sh("RESTIC_PASSWORD=x restic --quiet --repo /srv/restic init")
	const run = "docker run --detach --init --restart always --network none "
	s.sh(run + "--name all-volumes --volume " + dockerVolumes + ":/volumes:ro " + labBusybox + " sleep 9999")
	s.sh(run + "--name one-volume --volume notes_uploads:/uploads:ro " + labBusybox + " sleep 9999")
	return ownerBackups{s}
}

// expect checks that each backup saves a text as the file "mark".
func (b ownerBackups) expect(after, mark string) {
	b.Helper()
	const restic = "RESTIC_PASSWORD=x restic --quiet --repo /srv/restic "
	for name, script := range map[string]string{
		"restic":                    restic + "backup " + dockerVolumes + " >&2 || [ $? = 3 ]; " + restic + "dump latest " + notesUploads + "/mark",
		"a container of all":        "docker exec all-volumes cat /volumes/notes_uploads/_data/mark",
		"a container of the volume": "docker exec one-volume cat /uploads/mark",
		"a new container":           "docker run --rm --network none --volume notes_uploads:/v " + labBusybox + " sh -c 'touch /v/x 2>/dev/null && echo writable; cat /v/mark'",
	} {
		if got, _ := b.tryRun(script); strings.TrimSpace(got) != mark {
			b.Errorf("after %s, %s saves %q, want %q", after, name, got, mark)
		}
	}
}

// expectLive writes in skein, and checks that each backup saves that.
func (b ownerBackups) expectLive(after string) {
	b.Helper()
	b.awaitScript(fmt.Sprintf("skein exec -p notes web -- sh -c 'echo %s >/uploads/mark'", after))
	b.expect(after, after)
}

func TestMoveKeepsTheOwnersBackupsLive(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{projects: []string{"notes"}, durableRedis: true})
	backups := s.startOwnerBackups()
	notes := s.startVisitor("notes")

	s.run(0, moveInCommand, "volume notes_uploads", "is renamed into a volume")
	notes.verify("the move")
	backups.expectLive("the move")

	// A view returns even if Docker has deleted its volume, as it can during an interrupted move.
	const cache = dockerVolumes + "/notes_cache/_data"
	s.sh("umount " + cache + "; chattr -i " + cache + "; rm -r " + dockerVolumes + "/notes_cache")
	s.awaitScript("mountpoint " + cache)

	s.tryRun("docker volume rm --force notes_cache; rm -rf " + cache)
	s.reboot()
	s.awaitScript("docker exec one-volume true && docker exec all-volumes true")
	notes.verify("a reboot")
	backups.expectLive("a reboot")

	s.run(0, "cd notes && skein apply --pull")
	backups.expectLive("an update")
	s.run(0, "skein rollout undo -p notes --data --yes")
	backups.expect("an undo with data", "a reboot")
	backups.expectLive("an undo")

	// A container that has mounted only this volume keeps the replaced directory until it restarts.
	s.run(0, "mkdir /srv/new && echo restored >/srv/new/mark && skein volume import uploads /srv/new -n notes --replace")
	s.awaitScript("grep restored " + notesUploads + "/mark")
	s.awaitScript(`skein status | grep 'one-volume still reads the replaced files of volume notes/uploads; run "docker restart one-volume"'`)
	s.sh("docker restart --time 0 one-volume")
	s.awaitScript("skein status --check")
	backups.expect("a restore", "restored")

	s.run(0, "skein volume mirror uploads -n notes", "your own backups of it end")
	s.awaitScript("skein status | grep '" + notesUploads + " does not show the data of volume notes/uploads'")
	s.sh("test -z \"$(ls -A " + notesUploads + ")\"")
	s.run(0, "skein volume mirror uploads --off -n notes")
	s.awaitScript("grep restored " + notesUploads + "/mark")
	s.sh("docker restart --time 0 one-volume")
	s.awaitScript("skein status --check")
	backups.expectLive("two conversions")

	s.run(0, "apt-get purge --yes --quiet skein", "have not moved back")
	backups.expect("a purge", "two conversions")
	s.reboot()
	s.awaitScript("docker exec one-volume true && docker exec all-volumes true")
	backups.expect("a reboot without skein", "two conversions")
}

func TestMoveNeedsNoRoomForVolumes(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{projects: []string{"notes"}, disk: "6G", durableRedis: true})
	notes := s.startVisitor("notes")
	const video = notesUploads + "/video"
	s.sh("size=$(df --output=size -B1 /srv | tail -1); fallocate -l $((size * 3 / 4)) " + video + "; df -h /srv >&2")
	inode := s.sh("stat -c %i " + video)

	s.run(0, moveInCommand, "is renamed into a volume")
	notes.verify("the move in")
	s.run(0, "skein exec -p notes web -- stat -c %i /uploads/video", inode)

	s.run(0, moveOutCommand, "volume uploads is renamed")
	notes.verify("the move back")
	s.run(0, "stat -c %i "+video, inode)
	s.expectNoTraceOfVolumes()
}

// expectNoTraceOfVolumes checks that a move back has left no claim, view or work file.
func (s *dockerServer) expectNoTraceOfVolumes() {
	s.Helper()
	left := s.sh(`{ skein get pvc -A -o name; ls /var/lib/skein/persistent; ls -A /var/lib/skein-shared; ls /etc/systemd/system | grep skein-view
		grep ` + dockerVolumes + `/.*/_data /proc/mounts; ls -A ` + dockerVolumes + `/*/ | grep '\.skein-'; } 2>/dev/null || true`)
	if left != "" {
		s.Errorf("the move back has left:\n%s", left)
	}
}

func TestMoveCopiesAcrossFileSystems(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{projects: []string{"notes"}, durableRedis: true})
	s.addToNotes(troubledNotes)
	s.sh("head -c 100M /dev/urandom >" + notesUploads + "/video")
	sum := s.sh("md5sum <" + notesUploads + "/video")
	remount := func(script string) {
		s.sh("systemctl stop docker.socket docker.service; " + script + "; systemctl start docker")
	}

	remount("mount --bind /var/lib/docker /var/lib/docker")
	s.run(0, "skein apply --from-docker --dry-run", "is copied into a volume, on another file system")
	remount("umount /var/lib/docker; mv " + dockerVolumes + " /srv/volumes; mkdir " + dockerVolumes + "; mount -t tmpfs disk " + dockerVolumes +
		"; cp -aT /srv/volumes " + dockerVolumes)
	notes := s.startVisitor("notes")

	s.run(4, "touch notes/flags/fail; "+moveInCommand, "while Docker serves", "Docker runs notes again")
	notes.verify("a fallback")
	s.expectNoTraceOfVolumes()

	s.run(0, "rm notes/flags/fail; "+moveInCommand, "Copying the volumes of notes")
	notes.verify("the move in")
	s.run(0, "skein exec -p notes web -- sh -c 'md5sum </uploads/video; touch /uploads/live' && ls "+notesUploads, sum, "live")

	s.run(0, moveOutCommand)
	notes.verify("the move back")
	s.run(0, "md5sum <"+notesUploads+"/video; ls "+notesUploads, sum, "live")
	s.expectNoTraceOfVolumes()
}

// addMediaUser starts a project that mounts the external volume "media".
func (s *dockerServer) addMediaUser(project, mode string) {
	s.sh(fmt.Sprintf(`mkdir %[1]s; cd %[1]s; cat >compose.yaml <<'END'
services: {app: {image: "%[2]s", init: true, restart: always, command: "sleep 9999", volumes: ["media:/media:%[3]s"]}}
volumes: {media: {external: true}}
END
docker compose --progress quiet up --detach`, project, labBusybox, mode))
}

func TestMoveAVolumeThatProjectsShare(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{})
	s.sh("docker volume create media")
	s.addMediaUser("camera", "rw")
	s.addMediaUser("editor", "rw")
	s.addMediaUser("viewer", "ro")
	s.sh("docker exec camera-app-1 sh -c 'echo docker >/media/log'")
	const write = "skein exec -p %[1]s app -- sh -c 'echo %[1]s >>/media/log'"

	s.run(1, moveInCommand+" -p camera", "app of project editor can write to the volume media", "move both projects in one command")
	s.run(0, moveInCommand, "camera, editor and viewer are connected", "/var/lib/skein-shared/media/data")
	s.run(0, fmt.Sprintf(write, "camera")+" && "+fmt.Sprintf(write, "editor"))
	const all = "docker\ncamera\neditor"
	s.run(0, "skein exec -p viewer app -- cat /media/log", all)

	before := s.sh(describePods)
	s.run(0, "skein apply -f camera && skein apply -f editor && skein apply -f viewer")
	if after := s.sh(describePods); after != before {
		t.Errorf("a plain apply has changed the Pods from\n%s\nto\n%s", before, after)
	}

	s.run(0, moveOutCommand+" -p camera", "Docker runs project camera", "Docker runs project editor")
	s.run(0, "docker exec editor-app-1 sh -c 'echo back >>/media/log' && skein exec -p viewer app -- cat /media/log", all+"\nback")
	s.run(0, moveOutCommand+" -p viewer")
	s.run(0, "docker exec viewer-app-1 cat /media/log", all+"\nback")
	s.expectNoTraceOfVolumes()
}

// The viewer reads a volume that becomes a claim of the camera.
func TestMoveKeepsAReaderWithoutDocker(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{})
	s.sh("docker volume create media")
	s.addMediaUser("camera", "rw")
	s.addMediaUser("viewer", "ro")
	s.run(0, moveInCommand)
	const read = "skein exec -p viewer app -- cat /media/log"
	s.run(1, "skein volume mirror media -n camera", "claim media is also read by viewer")

	s.run(0, "mkdir /srv/new && echo restored >/srv/new/log && skein volume import media /srv/new -n camera --replace")
	s.awaitScript("skein status | grep 'Pod viewer/.* still reads the replaced files of volume camera/media'")
	s.run(0, `eval "$(skein status | grep -om1 'skein delete pod/[^"]*')"`)
	s.awaitScript(read + " | grep restored && skein status --check")

	const purge = "DEBIAN_FRONTEND=noninteractive apt-get purge --yes --quiet docker.io"
	s.tryRun(purge)
	s.run(0, purge)
	s.reboot()
	s.awaitScript(read + " | grep restored && skein status --check")

	const destination = " /srv/backup --passphrase-file /root/pass"
	s.run(0, "mkdir /srv/backup; echo a-passphrase-for-this-test >/root/pass; skein backup create"+destination)
	s.hostCommand("up", "--hosts", "2")
	s.onWorkstation("ssh h1 tar -cC / srv/backup root/pass | ssh h2 tar -xC /")
	s.hostCommand("kill", "h1")

	s.install("h2", "current", ".deb")
	s.ssh("h2", "skein cluster up localhost --yes && timeout 60 skein backup restore"+destination)
	if got := s.ssh("h2", "skein exec -p camera app -- sh -c 'echo rebuilt >>/media/log'; "+read); strings.TrimSpace(got) != "restored\nrebuilt" {
		t.Errorf("on the rebuilt server, the viewer reads %q", got)
	}
}

func TestMoveSurvivesAPurgeOfDocker(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{projects: []string{"notes"}, durableRedis: true})
	notes := s.startVisitor("notes")
	s.run(0, moveInCommand)

	// The first attempt deletes all but the volumes, whose views then end. Newer packages delete no data.
	const purge = "DEBIAN_FRONTEND=noninteractive apt-get purge --yes --quiet docker.io"
	s.tryRun(purge + "; rm -rf /var/lib/docker")
	s.awaitScript("! ls /etc/systemd/system/skein-view-*")
	s.run(0, "{ ! dpkg --status docker.io || "+purge+"; } && rm -rf /var/lib/docker")
	notes.verify("the purge")

	s.reboot()
	notes.verify("a reboot")
	s.awaitScript("skein status --check")
	s.run(0, "! systemctl --failed | grep skein")
	s.run(1, moveOutCommand, "nothing was changed")
}
