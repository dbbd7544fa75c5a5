package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
)

// speedRound is how long one workload runs on one server at a time, in seconds.
const speedRound = "2"

// speedManifest is a PostgreSQL server in its node's network. The arguments are its name, its node,
// the claim's class and number of copies, the command that creates the database, and its port.
const speedManifest = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %[1]s, annotations: {skein.dev/copies: "%[4]d", skein.dev/thin: "true"}}
spec: {%[3]s accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: %[1]s}
spec:
  hostNetwork: true
  nodeSelector: {kubernetes.io/hostname: %[2]s}
  securityContext: {fsGroup: 2000}
  volumes: [{name: data, persistentVolumeClaim: {claimName: %[1]s}}]
  containers:
  - name: main
    image: "postgres:15"
    env: [{name: PGDATA, value: /data/db}]
    command: [sh, -ec, '%[5]s; exec postgres -p %[6]s -k /tmp -c "listen_addresses=*"']
    readinessProbe: {tcpSocket: {port: %[6]s}, periodSeconds: 1}
    volumeMounts: [{name: data, mountPath: /data}]
`

// A candidate is one of the PostgreSQL servers that are compared. All run on speedNode.
type candidate struct{ name, port string }

const speedNode = "n1"

var (
	onDirectory = candidate{"directory", "5441"}
	onMirrored  = candidate{"mirrored", "5442"}
	withStandby = candidate{"standby", "5443"} // on a directory, with synchronous replication
)

// A speedTest is a workload, and the candidates to compare it on.
type speedTest struct {
	name, unit, goal string
	run              func(*lab, candidate) (float64, error)
	baselines        []candidate // the goal refers to the first
	local            bool        // does not use the network
}

// The reads are first, because they would otherwise write the pages that other workloads changed.
var speedTests = []speedTest{
	{"pgbench, read-only", "tx/s", "0.9 of a directory", pgbench("-S", "-c", "8", "-j", "2"), []candidate{onDirectory}, true},
	{"fio, cached 4 KiB reads", "reads/s", "0.9 of a directory", fio("--rw=randread", "--bs=4k", "--invalidate=0", "--pre_read=1"), []candidate{onDirectory}, true},
	{"pgbench, 1 client", "tx/s", "0.8 of a standby", pgbench("-c", "1"), []candidate{withStandby, onDirectory}, false},
	{"pgbench, 8 clients", "tx/s", "0.8 of a standby", pgbench("-c", "8", "-j", "2"), []candidate{withStandby, onDirectory}, false},
	{"fio, 4 KiB writes with fdatasync", "writes/s", "", fio("--rw=randwrite", "--bs=4k", "--fdatasync=1"), []candidate{onDirectory}, false},
	// Each write is a mebibyte, and the last sync is included.
	{"fio, sequential writes", "MiB/s", "", fio("--rw=write", "--bs=1m", "--fdatasync=64", "--end_fsync=1"), []candidate{onDirectory}, false},
}

// mirrorSpeed compares a mirrored volume with a directory and with PostgreSQL's synchronous
// replication. The mirror and the standby are on the same node, so a delay affects both equally.
func mirrorSpeed(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		second, err := l.startCandidates()
		if err != nil {
			return err
		}
		if err := b.compareSpeeds(l, second, 0); err != nil {
			return err
		}
		r, err := insertRelay(second)
		if err != nil {
			return err
		}
		defer r.stop()
		for _, delay := range []time.Duration{500 * time.Microsecond, 5 * time.Millisecond} {
			r.roundTrip.Store(int64(delay))
			if err := b.compareSpeeds(l, second, delay); err != nil {
				return err
			}
		}
		return nil
	})
}

// startCandidates starts and fills the databases. It returns the node of the mirror and the standby.
func (l *lab) startCandidates() (second string, err error) {
	if _, err := l.skein("image", "import", filepath.Join(".cache", "images", "postgres.tar")); err != nil {
		return "", err
	}
	const initdb = "initdb --auth=trust; echo host replication all all trust >>$PGDATA/pg_hba.conf"
	manifests := []string{
		fmt.Sprintf(speedManifest, onDirectory.name, speedNode, "", 0, initdb, onDirectory.port),
		fmt.Sprintf(speedManifest, onMirrored.name, speedNode, "storageClassName: mirrored,", 1, initdb, onMirrored.port),
		fmt.Sprintf(speedManifest, withStandby.name, speedNode, "", 0, initdb, withStandby.port),
	}
	if err := errors.Join(l.awaitNodes(3), l.applyThin(strings.Join(manifests, "---"), "--timeout", "3m")); err != nil {
		return "", err
	}
	for _, c := range []candidate{onDirectory, onMirrored, withStandby} {
		if _, err := l.postgresClient(c, "pgbench", "-i", "-q", "-s", "10", "-I", "dtGvp"); err != nil {
			return "", err
		}
		if _, err := l.postgresClient(c, "psql", "-Xc", "CHECKPOINT"); err != nil {
			return "", err
		}
		// This creates the file, so that later writes allocate nothing.
		if _, err := l.runFio(c, "--rw=write", "--bs=1m", "--end_fsync=1"); err != nil {
			return "", err
		}
	}
	c, err := l.awaitInSync(1, 1)
	if err != nil {
		return "", err
	}
	addr, err := l.nodeAddress(speedNode)
	if err != nil {
		return "", err
	}
	clone := fmt.Sprintf("pg_basebackup -R -c fast -D $PGDATA -U postgres -h %s -p %s", addr, withStandby.port)
	if err := l.applyThin(fmt.Sprintf(speedManifest, "replica", c.mirrors[0], "", 0, clone, withStandby.port), "--timeout", "3m"); err != nil {
		return "", err
	}
	_, err = l.postgresClient(withStandby, "psql", "-X", "-c", "ALTER SYSTEM SET synchronous_standby_names = '*'", "-c", "SELECT pg_reload_conf()")
	if err != nil {
		return "", err
	}
	return c.mirrors[0], l.until("wait for the standby", time.Minute, func() (bool, error) {
		state, err := l.postgresClient(withStandby, "psql", "-XAtc", "SELECT sync_state FROM pg_stat_replication")
		return strings.TrimSpace(state) == "sync", err
	})
}

func (l *lab) nodeAddress(node string) (string, error) {
	out, err := l.skein("get", "node", node, "-o", `jsonpath={.status.addresses[?(@.type=="InternalIP")].address}`)
	return strings.TrimSpace(out), err
}

// compareSpeeds runs each workload on its candidates in turn. A ratio is the median of the rounds'
// ratios, because the host's speed varies.
func (b *bench) compareSpeeds(l *lab, second string, delay time.Duration) error {
	prefix := fmt.Sprintf("+%g ms: ", millis(delay))
	rtt, err := l.connectTimes(second)
	if err != nil {
		return err
	}
	b.report(figure{name: prefix + "round trip to the second node", unit: "ms", values: rtt})
	for _, test := range speedTests {
		if test.local && delay > 0 {
			continue
		}
		before, err := l.mirrorRevision()
		if err != nil {
			return err
		}
		rates := map[candidate][]float64{}
		order := append([]candidate{onMirrored}, test.baselines...)
		for range b.runs {
			for _, c := range order {
				rate, err := test.run(l, c)
				if err != nil {
					return fmt.Errorf("%s on %s: %w", test.name, c.name, err)
				}
				rates[c] = append(rates[c], rate)
			}
			order = append(order[1:], order[0])
		}
		if err := l.checkStayedInSync(before); err != nil {
			return fmt.Errorf("%s: %w", prefix+test.name, err)
		}
		var notes []string
		for _, c := range test.baselines {
			notes = append(notes, describeRatio(rates[onMirrored], rates[c], c.name, test.unit))
		}
		b.report(figure{name: prefix + test.name, unit: test.unit, goal: test.goal, values: rates[onMirrored], baseline: strings.Join(notes, "; ")})
	}
	return nil
}

// describeRatio compares rates with those that a baseline had in the same rounds.
func describeRatio(rates, baseline []float64, name, unit string) string {
	ratios := slices.Clone(rates)
	for i := range ratios {
		ratios[i] /= baseline[i]
	}
	return fmt.Sprintf("%.2f (%.2f to %.2f) of %s, %s %s",
		median(ratios), slices.Min(ratios), slices.Max(ratios), name, number(median(baseline)), unit)
}

// checkStayedInSync returns an error if the volume's record has changed since a revision. A volume
// that has dropped its mirror would look too fast.
func (l *lab) checkStayedInSync(revision uint64) error {
	current, err := l.mirrorRevision()
	if err == nil && current != revision {
		return errors.New("the mirror did not stay in sync")
	}
	return err
}

// mirrorRevision returns the revision of the volume's record, once the mirror is in sync.
func (l *lab) mirrorRevision() (uint64, error) {
	c, err := l.awaitInSync(1, 1)
	return c.revision, err
}

// connectTimes returns the times of TCP handshakes with the standby, in milliseconds.
func (l *lab) connectTimes(node string) (times []float64, err error) {
	addr, err := l.nodeAddress(node)
	if err != nil {
		return nil, err
	}
	err = place.Node(labName, speedNode).Do(func() error {
		for range 20 {
			start := time.Now()
			conn, err := net.DialTimeout("tcp", net.JoinHostPort(addr, withStandby.port), 5*time.Second)
			if err != nil {
				return err
			}
			times = append(times, millis(time.Since(start)))
			conn.Close()
			time.Sleep(10 * time.Millisecond)
		}
		return nil
	})
	return times, err
}

// postgresClient runs a client program in a candidate's container.
func (l *lab) postgresClient(c candidate, program string, args ...string) (string, error) {
	return l.skein(append([]string{"exec", c.name, "--", program, "-h", "127.0.0.1", "-p", c.port}, args...)...)
}

var tpsPattern = regexp.MustCompile(`tps = ([0-9.]+)`)

// pgbench returns a workload that reports transactions per second.
func pgbench(args ...string) func(*lab, candidate) (float64, error) {
	return func(l *lab, c candidate) (float64, error) {
		out, err := l.postgresClient(c, "pgbench", append([]string{"-n", "-T", speedRound}, args...)...)
		if err != nil {
			return 0, err
		}
		match := tpsPattern.FindStringSubmatch(out)
		if match == nil {
			return 0, fmt.Errorf("the output of pgbench has no rate: %s", out)
		}
		return strconv.ParseFloat(match[1], 64)
	}
}

// fio returns a workload that reports reads or writes per second.
func fio(args ...string) func(*lab, candidate) (float64, error) {
	return func(l *lab, c candidate) (float64, error) {
		return l.runFio(c, forOneRound(args...)...)
	}
}

// forOneRound adds the options that make fio run for speedRound.
func forOneRound(args ...string) []string {
	return append([]string{"--time_based", "--runtime=" + speedRound}, args...)
}

// runFio runs the host's fio on a file in a candidate's volume.
func (l *lab) runFio(c candidate, args ...string) (float64, error) {
	root, err := containerRoot(speedNode, "-p", c.port, "-k")
	if err != nil {
		return 0, err
	}
	return l.fioOn(root+"/data/fio", "128m", args...)
}

// fioOn runs the host's fio on a file of the given size, and returns the operations per second.
func (l *lab) fioOn(path, size string, args ...string) (float64, error) {
	args = append([]string{"--name=bench", "--output-format=json", "--size=" + size, "--filename=" + path}, args...)
	cmd := exec.CommandContext(l.ctx, "fio", args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return 0, fmt.Errorf("fio: %w", err)
	}
	var result struct {
		Jobs []struct{ Read, Write struct{ IOPS float64 } }
	}
	if err := json.Unmarshal(out, &result); err != nil || len(result.Jobs) != 1 {
		return 0, errors.Join(err, fmt.Errorf("unexpected output of fio: %s", out))
	}
	return result.Jobs[0].Read.IOPS + result.Jobs[0].Write.IOPS, nil
}
