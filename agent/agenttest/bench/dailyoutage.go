package main

import (
	"errors"
	"fmt"
	"slices"
)

const sitePort = "8081"

// siteProject has a volume, so both systems stop the old container before they start the new one.
const siteProject = `
services:
  web:
    image: ` + toolboxImage + `
    restart: always
    command: [/busybox, sh, -c, "echo ok >/files/index.html; trap exit TERM; httpd -f -p 8080 -h /files & wait"]
    environment: {VERSION: "${VERSION:-0}"}
    ports: ["` + sitePort + `:8080"]
    volumes: ["files:/files"]
volumes: {files: {}}
`

// measureOutages measures the longest time without a page while a service is changed.
func (d *dailyBench) measureOutages(name string) error {
	scene := dailyScene{project: "site", compose: siteProject}
	own, err := d.outagesOf(d.skein, scene)
	if err != nil {
		return err
	}
	other, err := d.outagesOf(d.docker, scene)
	if err != nil {
		return err
	}

	d.b.report(figure{name: name + ": outage of a changed service", unit: "ms", values: own, baseline: relativeToDocker(own, other)})
	return nil
}

func (d *dailyBench) outagesOf(system *dailySystem, scene dailyScene) (outages []float64, err error) {
	run := func(step dailyStep) error {
		_, err := d.runStep(system, scene, step)
		return err
	}
	if err := run(applyStep("")); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, run(deleteStep)) }()

	for range d.samples() {
		outage, err := system.site.outageDuring(d.ctx, func() error { return run(changeStep("")) })
		if err != nil {
			return nil, err
		}
		outages = append(outages, millis(outage))
	}
	return outages, nil
}

// relativeToDocker compares the medians of two series of milliseconds.
func relativeToDocker(own, docker []float64) string {
	other := median(slices.Clone(docker))
	return fmt.Sprintf("%s × Docker's %s ms", number(median(slices.Clone(own))/other), number(other))
}
