package judge

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
)

// A moment is one second of a healthy project, which each case changes. The service web has clients on
// port 80 and none on 9090, db has clients, and worker has no port.
type moment struct {
	second          int
	db, web, worker Service
	ports           []int32 // of web
	page            release.Page

	// The counters rise by these amounts, by service.
	cpu        map[string]time.Duration
	written    map[string]int64
	blocked    map[string]string // the server
	logs       string            // the service that logs a line
	requestCPU time.Duration     // of web, for the observer's request
}

// A story has a settling time of 15 s and a deadline of 100 s. By default, the project is closed and a
// changed page is rejected.
type story struct {
	rules  func(*Rules)
	change func(*moment)
	want   outcome
}

type outcome struct {
	verdict release.Verdict
	cause   release.Cause
	second  int
	text    string // in the reason, the hint or the remarks; if empty, there must be none
}

func passes(second int, remark string) outcome {
	return outcome{release.VerdictPassed, "", second, remark}
}

func fails(second int, text string) outcome { return outcome{release.VerdictFailed, "", second, text} }

func isIsolated(second int, text string) outcome {
	return outcome{release.VerdictInconclusive, release.CauseIsolated, second, text}
}

var isTooSlow = outcome{release.VerdictAborted, release.CauseTooSlow, 100, "trial.deadline"}

var shopPage = release.Page{
	Address: "shop.test/", Service: "web", Status: 200, Content: release.PageContent{Path: "/", Type: "text/html", Title: "Shop", Size: 9000},
}

func healthyMoment(second int) *moment {
	return &moment{
		second: second, ports: []int32{80, 9090}, page: shopPage,
		db: Service{Name: "db", Begun: true, Checked: true}, web: Service{Name: "web", Begun: true, Checked: true}, worker: Service{Name: "worker", Begun: true},
		cpu: map[string]time.Duration{}, written: map[string]int64{}, blocked: map[string]string{},
	}
}

// observation advances the counters. It takes one sample after the request, and one at the end of the second.
func (m *moment) observation(counters map[string]release.ServiceActivity) Observation {
	o := Observation{Elapsed: time.Duration(m.second) * time.Second, Services: []Service{m.db, m.web, m.worker}, Ports: map[string][]int32{"web": m.ports}}
	if AllUp(o.Services) {
		web := counters["web"]
		web.CPU += m.requestCPU
		counters["web"] = web
		o.Pages = []release.Page{m.page}
		o.Samples = []Sample{{At: o.Elapsed + 100*time.Millisecond, Services: maps.Clone(counters)}}
	}

	for service, c := range counters {
		c.CPU += m.cpu[service] + 5*time.Millisecond
		c.Written += m.written[service]
		if m.logs == service {
			c.LastLog++
		}
		if server := m.blocked[service]; server != "" {
			c.Blocked = map[string]int64{server: c.Blocked[server] + 4} // two types of address in two search domains
		}
		counters[service] = c
	}
	o.Activity.Services = maps.Clone(counters)
	o.Samples = append(o.Samples, Sample{At: o.Elapsed + time.Second, Services: o.Activity.Services})
	return o
}

func (s story) run(t *testing.T) {
	rules := Rules{
		Project: "shop", Settle: 15 * time.Second, ErrorTime: 15 * time.Second, Deadline: 100 * time.Second, Closed: true, OnChange: RejectChange,
		Baseline: release.Inspection{
			Detailed: true, Pages: []release.Page{shopPage}, Ports: map[string][]int32{"web": {80, 9090}}, Unused: map[string][]int32{"web": {9090}},
		},
	}
	if s.rules != nil {
		s.rules(&rules)
	}

	j := New(rules)
	counters := map[string]release.ServiceActivity{"web": {}, "worker": {}, "db": {Served: []int32{5432}}}
	for second := range 200 {
		m := healthyMoment(second)
		s.change(m)
		result := j.Observe(m.observation(counters))
		if result.Verdict == "" {
			continue
		}

		got := outcome{result.Verdict, result.Cause, second, result.Reason + result.Hint + strings.Join(result.Remarks, "\n")}
		if s.want.text != "" && strings.Contains(got.text, s.want.text) {
			got.text = s.want.text
		}
		if got != s.want {
			t.Errorf("got %+v, want %+v", got, s.want)
		}
		return
	}
	t.Error("no verdict")
}

func all[T any](changes ...func(T)) func(T) {
	return func(subject T) {
		for _, change := range changes {
			change(subject)
		}
	}
}

func during(from, to int, change func(*moment)) func(*moment) {
	return func(m *moment) {
		if m.second >= from && m.second < to {
			change(m)
		}
	}
}

func every(seconds int, change func(*moment)) func(*moment) {
	return func(m *moment) {
		if m.second%seconds == 0 {
			change(m)
		}
	}
}

func title(text string) func(*moment) { return func(m *moment) { m.page.Content.Title = text } }
func status(code int) func(*moment)   { return func(m *moment) { m.page.Status = code } }
func computes(service string) func(*moment) {
	return func(m *moment) { m.cpu[service] = 800 * time.Millisecond }
}

func dials(service, server string) func(*moment) {
	return func(m *moment) { m.blocked[service] = server }
}
func notListening(m *moment) { m.web.Waiting = "port 80 is closed" }
func reporting(r *Rules)     { r.OnChange = ReportChange }
func notClosed(r *Rules)     { r.Closed = false }

func secondRun(reported ...string) func(*Rules) {
	return all(notClosed, reporting, func(r *Rules) {
		r.Settle = 0
		r.Reported = reported
	})
}

func exitsEvery(seconds int) func(*moment) {
	return all(notListening, func(m *moment) {
		m.web.Exits = m.second / seconds
		m.web.Lifetime = time.Duration(seconds) * time.Second
		m.web.LastExit = "exit code 1"
	})
}

func TestDifferences(t *testing.T) {
	const (
		retitled = `the front page shop.test/ has changed: its title was "Shop", and is now "Store 2"`
		closed   = "service web no longer listens on port 9090, which had no known client"
	)
	recovering := all(secondRun(), func(r *Rules) { r.OnChange = IgnoreChange })
	closesUnused := func(m *moment) { m.ports = []int32{80} }

	for name, s := range map[string]story{
		"installer":                     {change: title("Installation"), want: fails(60, `its title was "Shop", and is now "Installation"`)},
		"hint":                          {change: title("Store"), want: fails(60, `"skein apply --pull -p shop"`)},
		"waiting page":                  {change: during(0, 40, title("Starting")), want: passes(55, "")},
		"waiting page with progress":    {change: during(0, 90, all(title("Starting"), computes("db"))), want: passes(105, "")},
		"progress that ends":            {change: all(title("Error"), during(0, 70, computes("web"))), want: fails(83, "Error")},
		"installer behind a rate limit": {change: all(title("Installation"), during(5, 200, status(429))), want: fails(60, "Installation")},
		"reported":                      {rules: reporting, change: title("Store 2"), want: passes(60, retitled)},
		"reported for a busy program":   {rules: reporting, change: all(title("Store 2"), computes("web")), want: passes(100, retitled)},
		"settles after a waiting page":  {rules: reporting, change: during(0, 40, title("Starting")), want: passes(55, "")},
		"already reported":              {rules: secondRun(retitled), change: title("Store 3"), want: passes(0, retitled)},
		"second run is starting":        {rules: secondRun(retitled), change: all(title("Store 2"), during(0, 30, title("Starting"))), want: passes(30, retitled)},
		"earlier version is starting":   {rules: recovering, change: during(0, 4, title("Starting")), want: passes(4, "")},
		"earlier version has changed":   {rules: recovering, change: title("Sale"), want: passes(10, "")},
		"unused port":                   {change: closesUnused, want: passes(15, closed)},
		"unused port, already reported": {rules: secondRun(closed), change: closesUnused, want: passes(0, closed)},
		"unused port opens late":        {rules: secondRun(), change: during(0, 3, closesUnused), want: passes(3, "")},
		"older nodes":                   {rules: func(r *Rules) { r.Baseline.Detailed = false }, change: title(""), want: passes(15, "")},
	} {
		t.Run(name, s.run)
	}
}

func TestLoginAfterAMove(t *testing.T) {
	protected := func(r *Rules) { r.Baseline.Pages[0].Status = 401 }
	moved := all(protected, func(r *Rules) { r.Moved = true })

	for name, s := range map[string]story{
		"unchanged":       {rules: moved, change: status(401), want: passes(15, "")},
		"lost route":      {rules: moved, change: status(404), want: fails(15, "status 404 instead of 401")},
		"lost login":      {rules: moved, change: status(200), want: fails(15, "status 200 instead of 401")},
		"late route":      {rules: moved, change: all(status(401), during(0, 5, status(404))), want: passes(20, "")},
		"another version": {rules: protected, change: status(404), want: passes(15, "")},
	} {
		t.Run(name, s.run)
	}
}

func TestUsersCheck(t *testing.T) {
	unproven := func(r *Rules) { r.Baseline.Check = release.PageCheck{Path: "/health", Text: "ok"} }
	proven := all(unproven, func(r *Rules) { r.Baseline.Pages[0].Check = &release.CheckResponse{Status: 200, HasText: true} })
	responds := func(status int, hasText bool) func(*moment) {
		return func(m *moment) { m.page.Check = &release.CheckResponse{Status: status, HasText: hasText} }
	}

	for name, s := range map[string]story{
		"replaces the comparison": {rules: proven, change: all(responds(200, true), title("Store")), want: passes(15, "")},
		"keeps the status check":  {rules: proven, change: all(responds(200, true), status(500)), want: fails(15, "status 500")},
		"missing text":            {rules: all(proven, reporting), change: responds(200, false), want: fails(60, `does not contain "ok"`)},
		"error with the text":     {rules: proven, change: responds(500, true), want: fails(15, "trial.check")},
		"503 at first":            {rules: proven, change: all(responds(200, true), during(0, 80, responds(503, false))), want: passes(95, "")},
		"passes only now":         {rules: unproven, change: responds(200, true), want: passes(15, "")},
		"passes in no version":    {rules: unproven, change: responds(404, false), want: outcome{release.VerdictAborted, "", 60, "in either version"}},
	} {
		t.Run(name, s.run)
	}
}

func TestProgressInTheLog(t *testing.T) {
	logs := func(service string) func(*moment) { return func(m *moment) { m.logs = service } }
	migrates := func(m *moment) {
		m.worker.IsJob = true
		m.worker.Running = true
		m.worker.Waiting = "it has not finished"
	}
	starts := all(notListening, func(m *moment) { m.web.Running = true })
	failsIfIdle := func(r *Rules) { r.IdleTime = 40 * time.Second }
	stalled := fails(100, "after 1m40s (trial.deadline)")

	for name, s := range map[string]story{
		"migration":            {change: all(migrates, every(20, logs("worker"))), want: isTooSlow},
		"silent migration":     {change: migrates, want: stalled},
		"logs only at first":   {change: all(migrates, during(0, 50, logs("worker"))), want: stalled},
		"another service logs": {change: all(migrates, logs("db")), want: stalled},
		"migrates at start":    {rules: failsIfIdle, change: all(starts, every(20, logs("web"))), want: isTooSlow},
		"falls silent":         {rules: failsIfIdle, change: all(starts, during(0, 20, logs("web"))), want: fails(60, "idle for 40s")},
	} {
		t.Run(name, s.run)
	}
}

func TestProgress(t *testing.T) {
	probed := func(m *moment) { m.web.ProbeInterval = 2 * time.Second }
	unhealthy := all(probed, func(m *moment) {
		m.web.Unhealthy = true
		m.web.Listening = true
		m.web.Waiting = "its health check fails"
	})
	writes := func(bytes int64) func(*moment) { return func(m *moment) { m.written["web"] = bytes } }
	stalled := fails(100, "after 1m40s")

	for name, s := range map[string]story{
		"idle":                     {change: notListening, want: stalled},
		"computes":                 {change: all(notListening, computes("web")), want: isTooSlow},
		"writes in batches":        {change: all(notListening, every(5, writes(2<<20))), want: isTooSlow},
		"writes a log":             {change: all(notListening, writes(8<<10)), want: stalled},
		"the database works":       {change: all(status(503), computes("db")), want: isTooSlow},
		"waiting page":             {change: all(title("Starting"), computes("web")), want: isTooSlow},
		"a worker works":           {change: all(notListening, computes("worker")), want: stalled},
		"worked at first":          {change: all(notListening, during(0, 50, computes("web"))), want: stalled},
		"expensive health check":   {change: all(notListening, probed, every(2, computes("web"))), want: stalled},
		"expensive requests":       {change: all(status(503), func(m *moment) { m.requestCPU = time.Second }), want: stalled},
		"unhealthy while it works": {change: during(0, 70, all(unhealthy, computes("web"))), want: passes(85, "")},
		"crash loop":               {change: all(exitsEvery(30), computes("web"), func(m *moment) { m.db.Waiting = "it hangs" }), want: stalled},
	} {
		t.Run(name, s.run)
	}
}

func TestIdleServiceWithAClosedPort(t *testing.T) {
	brief := func(r *Rules) { r.IdleTime = 30 * time.Second }
	closed := all(notListening, func(m *moment) {
		m.web.Running = true
		m.db.Running = true
	})
	reads := func(service string) func(*moment) { return func(m *moment) { m.cpu[service] = 30 * time.Millisecond } }
	probed := func(m *moment) { m.web.ProbeInterval = 10 * time.Second }
	unhealthy := func(m *moment) { m.web.Unhealthy = true }
	migrating := func(m *moment) { m.worker.Waiting = "it has not finished" }
	atDeadline := fails(100, "after 1m40s")

	for name, s := range map[string]story{
		"hangs":                 {rules: brief, change: closed, want: fails(31, "idle for 30s, and port 80 is closed")},
		"hint":                  {rules: brief, change: closed, want: fails(31, "trial.deadline to more than 5m")},
		"sleeps briefly":        {rules: brief, change: during(0, 30, closed), want: passes(45, "")},
		"works at first":        {rules: brief, change: all(closed, during(0, 20, computes("web"))), want: fails(64, "idle")},
		"reads a slow disk":     {rules: brief, change: all(closed, reads("web")), want: atDeadline},
		"its database does":     {rules: brief, change: all(closed, reads("db")), want: atDeadline},
		"waits for a migration": {rules: brief, change: all(closed, during(0, 50, migrating)), want: fails(80, "idle")},
		"has a start period":    {rules: brief, change: all(closed, probed, during(70, 200, unhealthy)), want: fails(70, "idle")},
		"its port is open":      {rules: brief, change: all(closed, func(m *moment) { m.web.Listening = true }), want: atDeadline},
		"no limit":              {change: closed, want: atDeadline},
	} {
		t.Run(name, s.run)
	}
}

func TestIsolation(t *testing.T) {
	const shared, internet = "pg:5432 in project shared", "api.example.com"
	neighborOf := func(service string) func(*Rules) {
		return func(r *Rules) { r.Baseline.Neighbors = map[string][]string{service: {shared}} }
	}
	once := func(change func(*moment)) func(*moment) { return during(0, 1, change) }

	for name, s := range map[string]story{
		"waits for a database":  {change: all(notListening, dials("web", shared)), want: isIsolated(20, "service web cannot reach "+shared)},
		"proxy":                 {change: all(status(502), dials("web", shared)), want: isIsolated(20, "trial: {isolate: false}")},
		"slow retries":          {change: all(notListening, every(15, dials("web", shared))), want: isIsolated(30, shared)},
		"its server is blocked": {change: all(status(502), dials("db", shared)), want: isIsolated(20, "service db cannot reach")},
		"500":                   {change: all(status(500), dials("web", internet)), want: isIsolated(15, internet)},
		"retries, and exits":    {change: all(exitsEvery(4), dials("web", internet)), want: isIsolated(8, "exit code 1")},
		"exits without its neighbor": {
			rules: neighborOf("web"), change: all(exitsEvery(2), every(2, dials("web", shared))), want: isIsolated(4, "exit code 1"),
		},
		"one look-up of a neighbor": {rules: neighborOf("web"), change: all(status(500), once(dials("web", "pg"))), want: isIsolated(15, "pg")},

		"works anyway":              {change: dials("web", internet), want: passes(15, "")},
		"migrates meanwhile":        {change: during(0, 60, all(notListening, computes("db"), dials("web", internet))), want: passes(75, "")},
		"blocked worker":            {change: all(notListening, dials("worker", internet)), want: fails(100, "port 80")},
		"the worker's neighbor":     {rules: neighborOf("worker"), change: all(status(500), dials("worker", shared)), want: fails(15, "status 500")},
		"one update check":          {change: all(status(500), during(14, 15, dials("web", internet))), want: fails(15, "status 500")},
		"update check with retries": {change: all(notListening, during(0, 4, dials("web", internet))), want: fails(100, "port 80")},
		"mail before each crash":    {change: all(exitsEvery(2), every(2, dials("web", internet))), want: fails(4, "cannot reach "+internet)},
		"hint after such a crash":   {change: all(exitsEvery(2), every(2, dials("web", internet))), want: fails(4, "may be unrelated")},
		"update check at each start": {
			change: all(exitsEvery(10), during(1, 2, dials("web", internet)), during(11, 12, dials("web", internet))), want: fails(20, "exit code 1"),
		},
		"not closed": {rules: all(notClosed, neighborOf("web")), change: all(status(500), dials("web", shared)), want: fails(15, "status 500")},
	} {
		t.Run(name, s.run)
	}
}

func TestFailureOfABlockedJob(t *testing.T) {
	j := New(Rules{Deadline: time.Minute, Closed: true, Baseline: release.Inspection{Neighbors: map[string][]string{"web": {"pg:5432 in project shared"}}}})
	result := j.Observe(Observation{
		Services: []Service{{Name: "migrate", Begun: true, Waiting: "it has not finished"}, {Name: "assets"}},
		Samples:  []Sample{{Services: map[string]release.ServiceActivity{"migrate": {Blocked: map[string]int64{"pg:5432 in project shared": 1}}}}},
	})

	for service, want := range map[string]release.Verdict{"migrate": release.VerdictInconclusive, "assets": release.VerdictFailed} {
		if got := result.Failure(service, "exit code 1"); got.Verdict != want {
			t.Errorf("the failure of %s gives %+v, want %s", service, got, want)
		}
	}
}

func TestForgivenCrash(t *testing.T) {
	// The worker exits after 30 s, just after web has started.
	workerExits := func(times int) func(*moment) {
		return all(during(0, 29, notListening), func(m *moment) {
			m.worker.Exits = min(m.second/30, times)
			m.worker.Lifetime = 30 * time.Second
		})
	}
	resumed := all(secondRun(), func(r *Rules) { r.Resumed = true })
	exitedBefore := func(uptime time.Duration) func(*moment) {
		return func(m *moment) {
			m.web.Exits = 7
			m.web.Lifetime = 5 * time.Second
			m.web.Uptime = uptime
		}
	}

	for name, s := range map[string]story{
		"once":                    {change: workerExits(1), want: passes(66, "")},
		"finished Job":            {change: all(workerExits(1), func(m *moment) { m.worker.IsJob = true }), want: passes(45, "")},
		"the failed Pod remains":  {change: all(workerExits(1), func(m *moment) { m.worker.Crashed = m.second >= 30 }), want: passes(66, "")},
		"again":                   {change: workerExits(2), want: fails(60, "service worker")},
		"older nodes":             {rules: func(r *Rules) { r.Baseline.Detailed = false }, change: workerExits(1), want: passes(45, "")},
		"resumed long afterwards": {rules: resumed, change: exitedBefore(time.Hour), want: passes(0, "")},
		"resumed just afterwards": {rules: resumed, change: exitedBefore(time.Second), want: passes(7, "")},
	} {
		t.Run(name, s.run)
	}
}

func TestServiceThatRanOnceIsAwaited(t *testing.T) {
	runsUntil := func(second int) func(*moment) {
		return func(m *moment) {
			m.worker.RanOnce = true
			m.worker.Running = m.second < second
		}
	}
	breaks := func(m *moment) { m.worker.Broken = m.second >= 25 }

	for name, s := range map[string]story{
		"finishes":      {change: runsUntil(25), want: passes(40, "")},
		"fails":         {change: all(runsUntil(25), breaks), want: fails(25, "service worker")},
		"keeps running": {change: runsUntil(1000), want: passes(60, "still running")},
	} {
		t.Run(name, s.run)
	}
}
