package main

import (
	"fmt"
	"path/filepath"
	"strings"
)

// largeScenes are the inputs that are much larger than usual.
var largeScenes = []dailyScene{manyServicesScene(), manyFilesScene(), sparseFileScene(), largeLogScene(), largeImageScene()}

func manyServicesScene() dailyScene {
	const services = 50
	var compose strings.Builder
	compose.WriteString("services:\n")
	for i := range services {
		fmt.Fprintf(&compose, "  s%d: {image: %q, restart: always, environment: {VERSION: \"${VERSION:-0}\"}}\n", i, toolboxImage)
	}

	return dailyScene{name: "50 services", project: "services", compose: compose.String(), steps: []dailyStep{
		applyStep("apply, new"),
		unchangedStep,
		psStep,
		{skein: "skein logs", docker: "docker-compose logs", goal: halfOfDocker},
		{skein: "skein restart", docker: "docker-compose restart"},
		changeStep("apply, changed"),
		downStep,
	}}
}

// directoryProject mounts a directory of the host, which is the argument.
const directoryProject = `
services:
  app:
    image: ` + toolboxImage + `
    restart: always
    environment: {VERSION: "${VERSION:-0}"}
    volumes: ["%s:/data"]
x-skein: {trial: {settle: 1s}}
`

// inPlaceStep starts a directoryProject.
func inPlaceStep(generate func(*dailyBench) error) dailyStep {
	step := applyStep("apply --in-place, new")
	step.skein += " --in-place --node " + serverNode
	step.generate = generate
	return step
}

func manyFilesScene() dailyScene {
	generate := func(d *dailyBench) error {
		return fileSet{count: 1e6}.write(d.ctx, filepath.Join(d.dir, "library"), 0, 1)
	}
	backup := backupCreate + " -n files"

	return dailyScene{
		name: "a million files", project: "files", compose: fmt.Sprintf(directoryProject, "../../library"),
		first: []dailyStep{
			inPlaceStep(generate),
			{name: "first snapshot", skein: "skein volume snapshot ../../library --name first"},
			{name: "first backup", skein: backup},
		},
		steps: []dailyStep{
			unchangedStep,
			changeStep("apply, changed"),
			trialStep,
			statusStep,
			{name: "next backup", skein: backup},
			{name: "volume revert", skein: "skein volume revert ../../library first --yes", before: "date >../../library/0/0"},
		},
		last: []dailyStep{deleteStep},
	}
}

func sparseFileScene() dailyScene {
	const project = "sparse"
	first := inPlaceStep(nil)
	first.before = "mkdir data; truncate -s 20G data/disk; dd if=/dev/urandom of=data/disk bs=1M seek=9000 count=10 conv=notrunc status=none"

	return dailyScene{
		name: "a sparse file of 20 GB", project: project, compose: fmt.Sprintf(directoryProject, "./data"),
		first: []dailyStep{
			first,
			{name: "first snapshot", skein: "skein volume snapshot ./data --name first"},
			{name: "volume import", skein: "skein volume import copy ./data --size 30Gi -n " + project},
		},
		steps: []dailyStep{
			{name: trialStep.name, skein: trialStep.skein, before: nextVersion + "; touch data/disk"},
			{name: "volume revert", skein: "skein volume revert ./data first --yes", before: "date 1<>data/disk"},
			{name: "cp from a snapshot", skein: "skein cp ./data@first:disk copy", before: "rm -f copy"},
			{name: "backup create", skein: backupCreate + " -n " + project, before: "rm -f copy; touch data/disk"},
			{name: "backup restore --path", skein: backupRestore + " --path ./data/disk --to copy -n " + project},
		},
		last: []dailyStep{deleteStep},
	}
}

// logProject writes 1 GB in lines of 200 bytes before it is healthy.
const logProject = `
services:
  app:
    image: ` + toolboxImage + `
    command: [/busybox, sh, -c, "seq 1000000 5999999 | sed \"s/$$/ $$(printf %0191d 0)/\"; touch /done; trap exit TERM; sleep 1d & wait"]
    healthcheck: {test: [CMD, /busybox, test, -e, /done], interval: 1s, start_period: 10m}
    logging: {options: {max-size: 2g, max-file: "1"}}
`

func largeLogScene() dailyScene {
	write := applyStep("apply, until it is written")
	write.skein += " --timeout 10m"

	return dailyScene{
		name: "a log of 1 GB", project: "log", compose: logProject,
		first: []dailyStep{write},
		steps: []dailyStep{
			{skein: "skein logs app --tail 20", docker: "docker-compose logs app --tail 20", goal: halfOfDocker},
			{skein: "skein logs app --grep ^3000000"},
		},
		last: []dailyStep{ // Docker needs a minute for each
			{skein: "skein logs app --since 1s", docker: "docker-compose logs app --since 1s", goal: halfOfDocker},
			{skein: "skein logs app", docker: "docker-compose logs app", goal: halfOfDocker},
			downStep,
		},
	}
}

func largeImageScene() dailyScene {
	return dailyScene{
		name: "an image of 2 GB", project: "image", compose: "services: {app: {image: '" + largeImage + "'}}",
		steps: []dailyStep{
			{
				name: "image import", generate: (*dailyBench).writeLargeImage,
				skein: "skein image import ../../large.tar", docker: "docker load --input ../../large.tar",
			},
			applyStep("apply, new"),
			{skein: "skein restart", docker: "docker-compose restart"},
			downStep,
			{name: "image rm", skein: "skein image rm " + largeImage, docker: "docker image rm " + largeImage},
		},
	}
}
