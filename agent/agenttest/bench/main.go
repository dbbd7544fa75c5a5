// Command bench measures skein on this host. It uses the CLI to run clusters of real agents in the
// lab, and it collects the results of the packages' benchmarks. Each figure is printed on one line
// with the number of runs, the median, the spread, the goal and, where available, a baseline
// measured in the same run. The main results are in docs/reference/performance.md.
//
// The command needs root and the binaries that "make" builds. It cleans up after itself.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"syscall"
	"time"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	if len(os.Args) == 4 && os.Args[1] == "pull" { // a child process of chapter "pull"
		if err := pullChild(os.Args[2], os.Args[3]); err != nil {
			fmt.Fprintln(os.Stderr, "bench:", err)
			os.Exit(1)
		}
		return
	}
	run := run
	if len(os.Args) == 5 && os.Args[1] == "router" { // a child process of chapter "router"
		run = func(ctx context.Context) error { return routerChild(ctx, os.Args[2], os.Args[3], os.Args[4]) }
	}
	if len(os.Args) == 4 && os.Args[1] == "load" { // a child process of requestPath.rate
		run = func(ctx context.Context) error { return loadChild(ctx, os.Args[2], os.Args[3] == "true") }
	}
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		stop()
		os.Exit(1)
	}
}

// ownBuild is the directory of the programs that "make" builds.
const ownBuild = "bin"

// A chapter is a group of figures that are measured on the same cluster.
type chapter struct {
	name    string
	measure func(ctx context.Context, b *bench) error
}

// bench holds the state shared by all chapters.
type bench struct {
	runs       int
	port       int
	machines   int    // number of agents that the swarm simulates
	backupMB   int    // size of the larger database that is backed up
	filesMB    int    // size of the larger set of files that is backed up
	snapshotMB int    // size of the data on the volume of chapter "snapshots"
	dir        string // temporary directory for contexts and helper binaries
	bin        string // directory of the skein and skeind to measure
	otherBuild string // like bin, for the build to compare with; may be empty
	crds       string // directory of CustomResourceDefinitions
	chart      string // file for the chart of chapter "docker-swarm"
	out        *os.File

	revertMB      int // size of the changes in chapter "reverts"
	revertMirrors int // of its volume
	rehearsalMB   int // size of the larger database in chapter "rehearsals"

	scenes *regexp.Regexp // selects the parts of chapter "daily"

	systems       string             // names of the systems in chapters "one-server-*"
	serverMedians map[string]float64 // results of chapter "one-server-30", by build and figure
}

func run(ctx context.Context) error {
	only := flag.String("run", "", "regular expression that selects the chapters to run (default all)")
	runs := flag.Int("n", 20, "number of runs for figures measured on a cluster, at least 1")
	port := flag.Int("port", 7395, "host port for the lab's API")
	machines := flag.Int("machines", 1000, "number of simulated agents, 1 to 60000")
	backupMB := flag.Int("backup-mb", 2000, "size of the larger database in chapters backup-database, releases and directory-snapshots, at least 10; backup-files and directory-snapshots have 100 small files for each MB")
	filesMB := flag.Int("files-mb", 10000, "size of the larger set of files in chapters backup-files, move and convert-*, at least 100; the busy volume has a fifth more")
	snapshotMB := flag.Int("snapshot-mb", 10000, "size of the data in chapter snapshots, at least 500")
	revertMB := flag.Int("revert-mb", 1000, "size of the changes in chapter reverts, at least 1")
	revertMirrors := flag.Int("revert-mirrors", 1, "number of mirrors in chapter reverts, 0 or 1")
	rehearsalMB := flag.Int("rehearsal-mb", 10000, "size of the larger database in chapter rehearsals, at least 100; the library has 20 files for each MB")
	otherBuild := flag.String("beside", "", "directory with another build of skein and skeind; each chapter is run with both builds")
	crds := flag.String("crds", "", "directory with YAML files of CustomResourceDefinitions, for chapter custom-resources")
	chart := flag.String("chart", "", "SVG file to write with the results of chapter docker-swarm")
	systems := flag.String("systems", "docker,directories,default", "systems to measure in chapters one-server-30 and one-server-100")
	scenes := flag.String("scenes", "", "regular expression that selects the parts of chapter daily, by the names that start its figures")
	flag.Parse()
	want, err := regexp.Compile(*only)
	if err != nil {
		return fmt.Errorf("invalid -run: %w", err)
	}
	wantScenes, err := regexp.Compile(*scenes)
	if err != nil {
		return fmt.Errorf("invalid -scenes: %w", err)
	}
	dir, err := os.MkdirTemp("", "skein-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // temporary
	b := &bench{
		runs: max(*runs, 1), port: *port, machines: *machines,
		backupMB: max(*backupMB, 10), filesMB: max(*filesMB, 100), snapshotMB: max(*snapshotMB, 500),
		revertMB: max(*revertMB, 1), revertMirrors: min(max(*revertMirrors, 0), 1), rehearsalMB: max(*rehearsalMB, 100),
		otherBuild: *otherBuild, crds: *crds, chart: *chart, dir: dir, out: os.Stdout,
		scenes: wantScenes, systems: *systems, serverMedians: map[string]float64{},
	}
	b.printHeader()
	builds := []string{ownBuild}
	if *otherBuild != "" {
		builds = []string{*otherBuild, ownBuild}
	}
	var failed error
	for _, c := range chapters {
		if !want.MatchString(c.name) {
			continue
		}
		for _, b.bin = range builds {
			if len(builds) > 1 {
				fmt.Fprintf(b.out, "-- %s, with %s\n", c.name, b.bin)
			}
			start := time.Now()
			if err := c.measure(ctx, b); err != nil {
				if ctx.Err() != nil {
					return ctx.Err()
				}
				fmt.Fprintf(os.Stderr, "bench: %s: %v\n", c.name, err)
				failed = errors.New("some chapters failed")
			}
			fmt.Fprintf(os.Stderr, "bench: %s took %d s\n", c.name, int(time.Since(start).Seconds()))
		}
	}
	return failed
}

var chapters = []chapter{
	{"packages", packages},
	{"commands", commands},
	{"power", power},
	{"leader", leaderLoss},
	{"paths", paths},
	{"services", services},
	{"arrival", arrival},
	{"force", propagation},
	{"steady", steady},
	{"drain", drains},
	{"volumes", volumes},
	{"postgres", durability(postgreSQL(50))},
	{"redis", durability(redis())},
	{"large", large},
	{"backup-database", backupDatabase},
	{"backup-files-few", backupFewFiles},
	{"backup-files-many", backupManyFiles},
	{"backup-files-medium", backupMediumFiles},
	{"backup-files-random", backupRandomFiles},
	{"backup-files-large", backupLargeFiles},
	{"backup-files-busy", backupBusyFiles},
	{"backup-pgbench", backupUnderLoad},
	{"backup-host-large", backupHostLarge},
	{"backup-host-many", backupHostMany},
	{"backup-host-sftp-large", backupHostLargeOverSFTP},
	{"backup-host-sftp-many", backupHostManyOverSFTP},
	{"backup-host-million", backupHostMillion},
	{"backup-host-pause", backupHostPause},
	{"mirror-failover", mirrorFailover},
	{"mirror-speed", mirrorSpeed},
	{"one-copy", oneCopySpeed},
	{"checksums", checksums},
	{"mirror-disk", mirrorDisk},
	{"uploads", uploads},
	{"mirror-cost", mirrorCost},
	{"mirror-idle", mirrorIdle},
	{"snapshots", snapshots},
	{"reverts", reverts},
	{"releases", releases},
	{"release-cut", releaseCut},
	{"trials", trials},
	{"rehearsals", rehearsals},
	{"directory-snapshots", directorySnapshots},
	{"preview-many", previewManyFiles},
	{"preview-medium", previewMediumFiles},
	{"preview-large", previewLargeFiles},
	{"preview-pgbench", previewUnderLoad},
	{"applies", applies},
	{"shop-outage", shopOutage},
	{"scaling", scaling},
	{"wake", wake},
	{"cut", cut},
	{"names", names},
	{"certificates", certificates},
	{"updates", updates},
	{"backs", rollbacks},
	{"crashes", crashes},
	{"alone", alone},
	{"many", many},
	{"crowd", crowd},
	{"jobs", jobThroughput},
	{"cron", cron},
	{"schedules", schedules},
	{"logs", logs},
	{"exec", execs},
	{"top", top},
	{"scrape", scrapes},
	{"kube-requests", kubeRequests},
	{"kube-watches", kubeWatches},
	{"custom-resources", customResources},
	{"overload-nodes", overload(50, 0)},
	{"overload-pods", overload(3, 100)},
	{"growth", growth},
	{"idle", idle},
	{"busy", busy},
	{"swarm", swarm},
	{"docker-swarm", dockerSwarm},
	{"one-server-30", oneServer(fewProjects)},
	{"one-server-100", oneServer(manyProjects)},
	{"daily", daily},
	{"move", moves},
	{"convert-path", convertPath},
	{"convert-claim", convertClaim},
	{"isolation", isolation},
	{"relay", relayRates},
	{"spread", spread},
	{"pull", pulls},
	{"router", routers},
}
