package agenttest

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	appsv1 "k8s.io/api/apps/v1"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// users are simulated clients that run during the faults. Some read and write registers, some
// change workloads, and one watches.
type users struct {
	cluster     *Cluster
	history     *history
	watched     *watchState
	group       sync.WaitGroup
	writers     sync.WaitGroup // users that make changes
	stop        context.CancelFunc
	stopWriters context.CancelFunc // stops the users that make changes
	canPublish  chan struct{}      // closed once publish may start; see rollBackBadVersion

	mu      sync.Mutex
	clients map[clientKey]*apiClient
}

const (
	registerCount      = 3
	callTimeout        = 8 * time.Second
	exclusiveName      = "only"
	registerAnnotation = "sim.skein.dev/value"
)

// startUsers starts the users. They run until end is called.
func (c *Cluster) startUsers(seed uint64) *users {
	ctx, stop := context.WithCancel(context.Background())
	writeCtx, stopWriters := context.WithCancel(ctx)
	u := &users{cluster: c, history: &history{}, watched: newWatchState(), stop: stop, stopWriters: stopWriters, canPublish: make(chan struct{}), clients: map[clientKey]*apiClient{}}
	for i := range registerCount {
		name := fmt.Sprintf("reg-%d", i)
		c.eventually(time.Minute, "register "+name+" is created", func() string {
			p := c.newClient(0, c.machines[0])
			defer p.close()
			call, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			return errorText(errOf(p.Apply(call, &skeinv1.ApplyRequest{Manifest: deployment(name, 0, 1)})))
		})
	}
	c.eventually(time.Minute, "the exclusive Deployment is applied", func() string {
		p := c.newClient(0, c.machines[0])
		defer p.close()
		call, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		manifest := strings.Replace(string(deployment(exclusiveName, 1, 1)), "      labels: {", "      annotations: {skein.dev/exclusive: \"true\"}\n      labels: {", 1)
		return errorText(errOf(p.Apply(call, &skeinv1.ApplyRequest{Manifest: []byte(manifest)})))
	})
	c.eventually(time.Minute, "the Deployment with a disruption budget is applied", func() string {
		p := c.newClient(0, c.machines[0])
		defer p.close()
		call, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		return errorText(errOf(p.Apply(call, &skeinv1.ApplyRequest{Manifest: guardedManifest()})))
	})
	c.load.Store(newLoadModel(c, seed))
	c.eventually(time.Minute, "the autoscaled Deployment is applied", func() string {
		p := c.newClient(0, c.machines[0])
		defer p.close()
		call, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		return errorText(errOf(p.Apply(call, &skeinv1.ApplyRequest{Manifest: slices.Concat(scaledManifest(1), []byte("---\n"), autoscalerManifest())})))
	})
	c.applyStatefulSet(1)
	c.eventually(time.Minute, "the Jobs and the DaemonSet are applied", func() string {
		p := c.newClient(0, c.machines[0])
		defer p.close()
		call, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		return errorText(errOf(p.Apply(call, &skeinv1.ApplyRequest{Manifest: batchManifests()})))
	})
	work := []func(context.Context, *rand.Rand, int){u.readAndWrite, u.readAndWrite, u.readAndWrite, u.deploy, u.deploy, u.publish, u.drainNodes, u.scale, u.changeStatefulSet, u.moveVolumes, u.runBatches}
	if seed%2 == 1 { // on even seeds, only faults make status report problems
		c.eventually(time.Minute, "the Deployments that overfill the cluster are applied", func() string {
			p := c.newClient(0, c.machines[0])
			defer p.close()
			call, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			return errorText(errOf(p.Apply(call, &skeinv1.ApplyRequest{Manifest: crowdManifests(len(c.machines))})))
		})
		work = append(work, u.scaleUrgent)
	}
	for i, work := range append(work, u.changePlacement) {
		random := rand.New(rand.NewPCG(seed, uint64(i)+100))
		u.writers.Go(func() { work(writeCtx, random, i+1) })
	}
	u.group.Go(func() { c.writeData(ctx) })
	u.group.Go(func() { u.watch(ctx, rand.New(rand.NewPCG(seed, 99)), 20) })
	return u
}

// stopWork stops the users that make changes and waits for them. The watcher keeps running.
func (u *users) stopWork() {
	u.stopWriters()
	u.writers.Wait()
	for _, p := range u.clients {
		p.close()
	}
}

// end stops all users and waits for them.
func (u *users) end() {
	u.stopWork()
	u.stop()
	u.group.Wait()
}

func errOf[T any](_ T, err error) error { return err }

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// deployment returns a Deployment manifest. version selects the image tag.
func deployment(name string, replicas, version int) []byte {
	return fmt.Appendf(nil, `apiVersion: apps/v1
kind: Deployment
metadata:
  name: %[1]s
spec:
  replicas: %[2]d
  selector:
    matchLabels: {app: %[1]s}
  template:
    metadata:
      labels: {app: %[1]s}
    spec:
      terminationGracePeriodSeconds: 2
      containers:
      - name: main
        image: program:v%[3]d
        resources:
          requests: {cpu: 10m, memory: 8Mi}
`, name, replicas, version)
}

// staged is the Deployment whose Pods have an init container and a sidecar.
const staged = "web-5"

// withInitContainers adds an init container and a sidecar to a manifest.
func withInitContainers(manifest []byte) []byte {
	const stages = `      initContainers:
      - {name: prepare, image: "program:v1"}
      - {name: beside, image: "program:v1", restartPolicy: Always}
`
	return []byte(strings.Replace(string(manifest), "      containers:\n", stages+"      containers:\n", 1))
}

// call waits for a random time and then calls do with a client of a random node.
func (u *users) call(ctx context.Context, random *rand.Rand, number int, do func(context.Context, *apiClient)) {
	pause := time.NewTimer(time.Duration(50+random.IntN(700)) * time.Millisecond)
	defer pause.Stop()
	select {
	case <-ctx.Done():
		return
	case <-pause.C:
	}
	p := u.client(number, u.cluster.machines[random.IntN(len(u.cluster.machines))])
	if random.IntN(callsPerConnection) == 0 {
		defer p.close()
	}
	call, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	do(call, p)
}

// callsPerConnection is the mean number of calls before a user reconnects. A TLS handshake for every
// call would take an eighth of a seed's CPU time.
const callsPerConnection = 16

type clientKey struct {
	user    int
	machine *Machine
}

// client returns a user's client for a node. It stays connected between calls.
func (u *users) client(number int, m *Machine) *apiClient {
	u.mu.Lock()
	defer u.mu.Unlock()
	key := clientKey{number, m}
	if u.clients[key] == nil {
		u.clients[key] = u.cluster.newClient(number, m)
	}
	return u.clients[key]
}

// isRejected reports whether err guarantees that nothing was changed.
func isRejected(err error) bool {
	switch connect.CodeOf(err) {
	case connect.CodeInvalidArgument, connect.CodeNotFound, connect.CodeAborted, connect.CodePermissionDenied,
		connect.CodeAlreadyExists, connect.CodeFailedPrecondition, connect.CodeUnauthenticated:
		return true
	default:
		return false
	}
}

func (u *users) readAndWrite(ctx context.Context, random *rand.Rand, number int) {
	for n := 0; ctx.Err() == nil; n++ {
		register := fmt.Sprintf("reg-%d", random.IntN(registerCount))
		value := fmt.Sprintf("%d-%d", number, n)
		switch kind := random.IntN(4); kind {
		case 0, 1:
			u.call(ctx, random, number, func(ctx context.Context, p *apiClient) {
				if current, ok := u.read(ctx, p, number, register); ok && kind == 1 {
					u.write(ctx, p, number, register, value, current)
				}
			})
		default:
			u.call(ctx, random, number, func(ctx context.Context, p *apiClient) { u.write(ctx, p, number, register, value, nil) })
		}
	}
}

func (u *users) read(ctx context.Context, p *apiClient, number int, register string) (*appsv1.Deployment, bool) {
	start := u.history.begin()
	res, err := p.Get(ctx, &skeinv1.GetRequest{Kind: "deployment", Name: register, Format: skeinv1.Format_FORMAT_JSON})
	if err != nil || res.GetAgeMs() != 0 {
		return nil, false // a stale response reports its age
	}
	var d appsv1.Deployment
	if err := json.Unmarshal(res.GetDocument(), &d); err != nil {
		u.cluster.fail("read %s: %v", register, err)
		return nil, false
	}
	u.history.end(number, start, request{register: register}, response{value: d.Annotations[registerAnnotation]})
	u.cluster.trace.add("user", "%d read %s = %q, version %s", number, register, d.Annotations[registerAnnotation], d.ResourceVersion)
	return &d, true
}

// write sets a register and reports whether the write was acknowledged. If current is not nil, the
// write is conditional on its version.
func (u *users) write(ctx context.Context, p *apiClient, number int, register, value string, current *appsv1.Deployment) bool {
	req := &skeinv1.PatchRequest{
		Object:     &skeinv1.ObjectRef{Kind: "deployment", Name: register},
		MergePatch: fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q}}}`, registerAnnotation, value),
	}
	in := request{register: register, write: true, value: value}
	if current != nil {
		old := current.Annotations[registerAnnotation]
		in.expect = &old
		_, _ = fmt.Sscan(current.ResourceVersion, &req.ExpectVersion)
	}
	start := u.history.begin()
	_, err := p.Patch(ctx, req)
	u.cluster.trace.add("user", "%d wrote %s = %q (expect %d): %v", number, register, value, req.GetExpectVersion(), err)
	if err != nil && isRejected(err) {
		return false
	}
	u.history.end(number, start, in, response{unknown: err != nil})
	return err == nil
}

// deploy applies, scales and deletes a Deployment, and deletes its Pods.
func (u *users) deploy(ctx context.Context, random *rand.Rand, number int) {
	name := fmt.Sprintf("web-%d", number)
	for ctx.Err() == nil {
		replicas := random.IntN(6)
		version := 1 + random.IntN(3)
		u.call(ctx, random, number, func(ctx context.Context, p *apiClient) {
			var err error
			var action string
			switch random.IntN(10) {
			case 0:
				action = "deleted"
				_, err = p.Delete(ctx, &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "deployment", Name: name}}, GraceSeconds: -1})
			case 1, 2, 3, 4:
				action = fmt.Sprintf("applied %d replicas of v%d", replicas, version)
				manifest := deployment(name, replicas, version)
				if name == staged {
					manifest = withInitContainers(manifest)
				}
				_, err = p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: manifest, Force: true})
			case 5, 6:
				action = fmt.Sprintf("scaled to %d", replicas)
				_, err = p.Patch(ctx, &skeinv1.PatchRequest{
					Object: &skeinv1.ObjectRef{Kind: "deployment", Name: name}, MergePatch: fmt.Appendf(nil, `{"spec":{"replicas":%d}}`, replicas),
				})
			case 7:
				action = "deleted a Pod"
				err = u.deleteRandomPod(ctx, p, random, name)
			default:
				return
			}
			u.cluster.trace.add("user", "%d %s: %s: %v", number, name, action, err)
		})
	}
}

func (u *users) deleteRandomPod(ctx context.Context, p *apiClient, random *rand.Rand, app string) error {
	res, err := p.Get(ctx, &skeinv1.GetRequest{Kind: "pod", LabelSelector: "app=" + app})
	if err != nil {
		return err
	}
	rows := res.GetTable().GetRows()
	if len(rows) == 0 {
		return nil
	}
	name := rows[random.IntN(len(rows))].GetCells()[0]
	_, err = p.Delete(ctx, &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "pod", Name: name}}, GraceSeconds: -1})
	return err
}
