package notify

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
)

const powerCutID = "node/n3:down"

var (
	powerCut = Problem{ID: powerCutID, Object: "node/n3", Summary: "node n3 is not ready: no heartbeats", Impacts: []cluster.Impact{
		{Project: "blog", Text: "project blog is disrupted", Ongoing: true},
		{Project: "shop", Text: "project shop recovered"},
	}}
	blogDown = Problem{ID: "blog", Namespace: "blog", Summary: "blog is down", Cause: powerCutID, Outage: true}
)

func failoverOf(project string) Problem {
	return Problem{
		ID: project, Namespace: project, Summary: project + "/data failed over", Headline: "volumes failed over", Cause: powerCutID, Notice: true, Since: time.Now(),
	}
}

func (w *world) wantText(m *delivery.Message, parts ...string) {
	w.t.Helper()
	text := m.Title() + "\n" + m.Text()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			w.t.Errorf("the message lacks %q:\n%s", part, text)
		}
	}
}

func (w *world) lastIncident() *cluster.Incident {
	w.t.Helper()
	row, ok := w.store.Get(incidentLogKey)
	if !ok {
		w.t.Fatal("no incident is recorded")
	}
	log, err := object.Decode[cluster.IncidentLog](row)
	if err != nil {
		w.t.Fatal(err)
	}
	return log.Last
}

func TestPowerCutIsOneIncident(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addTarget("ok", delivery.Webhook)
		stop := w.start("n1", lead)
		shop := failoverOf("shop")
		wiki := failoverOf("wiki")
		wiki.Early = true
		w.pass(75*time.Second, powerCut, blogDown, shop, wiki)
		w.wantText(w.want("firing " + powerCutID)[0], "node n3 is not ready (disrupted: blog; recovered: shop)\n", shop.Summary, wiki.Summary, blogDown.Summary)
		recorded := w.lastIncident()

		stop()
		w.start("n2", lead)
		wiki.Early = false
		w.pass(time.Minute, powerCut, blogDown, shop, wiki)
		w.pass(5*time.Minute, shop, wiki, Problem{ID: "update", Notice: true})
		w.wantText(w.want("notice update", "resolved "+powerCutID)[1], "project blog recovered after about 2m")

		last := w.lastIncident()
		if last.ID != recorded.ID || last.Ended.IsZero() || last.Impacts[0].Ongoing || len(last.Effects) != 3 {
			t.Errorf("the last incident is %+v, want the end of %+v", last, recorded)
		}
	})
}

func TestFailoversAreReportedWithoutTheirNode(t *testing.T) {
	for name, prepare := range map[string]func(*world) []Problem{
		"the node is back": func(w *world) []Problem {
			w.pass(30*time.Second, powerCut, failoverOf("shop"), failoverOf("wiki"))
			return nil
		},
		"the node is silenced": func(w *world) []Problem {
			spec := cluster.NotificationSilenceSpec{Object: "node/n3", Until: metav1.NewTime(time.Now().Add(time.Hour))}
			w.put(&cluster.NotificationSilence{ObjectMeta: metav1.ObjectMeta{Name: "s"}, Spec: spec})
			return []Problem{powerCut}
		},
		"the node has been reported": func(w *world) []Problem {
			w.pass(2*time.Minute, powerCut)
			w.want("firing " + powerCutID)
			return []Problem{powerCut}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.addTarget("ok", delivery.Webhook)
				w.start("n1", lead)
				others := prepare(w)

				w.pass(5*time.Minute, append(others, failoverOf("shop"), failoverOf("wiki"))...)
				w.wantText(w.want("notice shop")[0], "shop/data failed over", "wiki/data failed over")
			})
		})
	}
}

func TestGroupSharesMessage(t *testing.T) {
	inWorld(t, func(w *world) {
		symptom := func(id string) Problem {
			return Problem{ID: id, Summary: id + " fails", Remedy: "fix " + id, Group: "shop"}
		}
		suspected := symptom("site")
		suspected.Early = true
		w.addTarget("ok", delivery.Webhook)
		w.start("n1", lead)

		w.pass(5*time.Minute, suspected)
		w.pass(30*time.Second, symptom("db"))
		w.pass(45*time.Second, symptom("db"), symptom("web"), suspected)
		w.pass(time.Hour, symptom("db"), symptom("web"), symptom("site"))
		w.wantText(w.want("firing db")[0], `web fails (run "fix web")`, "site fails")

		// Neither a later problem nor one that outlasts the incident is hidden.
		w.pass(2*time.Minute, symptom("db"), symptom("web"), symptom("queue"))
		w.want("firing queue")
		w.pass(2*time.Minute, symptom("web"), symptom("queue"))
		w.want("resolved db", "firing web")
	})
}

func TestLargeGroupOmitsNoProblem(t *testing.T) {
	inWorld(t, func(w *world) {
		var problems []Problem
		for i := range 5 {
			problems = append(problems, Problem{ID: fmt.Sprint(i), Summary: strings.Repeat(fmt.Sprint(i), maxBundleText/3), Group: "backups"})
		}
		w.addTarget("ok", delivery.Webhook)
		w.start("n1", lead)
		w.pass(5*time.Minute, problems...)

		messages := w.want("firing 0", "firing 3")
		for i, p := range problems {
			w.wantText(messages[i/3], p.Summary)
		}
	})
}

func TestNodeFailureIsRecordedWithoutTarget(t *testing.T) {
	inWorld(t, func(w *world) {
		w.start("n1", lead)
		w.pass(time.Hour, webDown)
		lost := []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown}}
		w.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n3"}, Status: corev1.NodeStatus{Conditions: lost}})
		w.pass(2*time.Minute, powerCut, webDown)
		if last := w.lastIncident(); last.Problem != powerCutID || !last.Ended.IsZero() {
			t.Errorf("the last incident is %+v, want the node's open one", last)
		}
	})
}

// webWithReady returns a Deployment with one replica.
func webWithReady(ready int32) object.Object {
	return &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Namespace: "blog", Name: "web"}, Spec: appsv1.DeploymentSpec{Replicas: new(int32(1))},
		Status: appsv1.DeploymentStatus{Replicas: 1, UpdatedReplicas: 1, ReadyReplicas: ready, AvailableReplicas: ready},
	}
}

func TestShortOutageIsRecorded(t *testing.T) {
	node := func(ready corev1.ConditionStatus) object.Object {
		return &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n3"}, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}}}
	}
	crash := Problem{ID: "web", Namespace: "blog", Summary: "web is down", Outage: true, Impacts: powerCut.Impacts[:1]}

	for name, tt := range map[string]struct {
		down, up object.Object
		problems []Problem
	}{
		"node":    {node(corev1.ConditionUnknown), node(corev1.ConditionTrue), []Problem{powerCut, blogDown}},
		"service": {webWithReady(0), webWithReady(1), []Problem{crash}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.start("n1", lead)
				w.pass(time.Hour)
				problems := slices.Clone(tt.problems)
				problems[0].Since = time.Now()
				w.put(tt.down)
				w.pass(45*time.Second, problems...)
				w.put(tt.up)
				w.pass(5 * time.Minute)

				last := w.lastIncident()
				if last.Problem != problems[0].ID || last.Ended.Sub(last.Since.Time) != 50*time.Second {
					t.Errorf("the last incident is %+v, want the outage until the next sample", last)
				}
				if got, want := last.Impacts[0].Text, "project blog recovered after about 50s"; got != want {
					t.Errorf("the impact is %q, want %q", got, want)
				}

				samples := w.samples
				w.pass(time.Hour)
				if w.samples != samples {
					t.Errorf("the healthy cluster was sampled %d times", w.samples-samples)
				}
			})
		})
	}
}

func TestStartIsNoIncident(t *testing.T) {
	inWorld(t, func(w *world) {
		w.start("n1", lead)
		w.put(webWithReady(0))
		w.pass(45*time.Second, Problem{ID: "web", Summary: "web is starting", Outage: true, Transient: true})
		w.pass(time.Minute)

		if _, stored := w.store.Get(incidentLogKey); stored {
			t.Errorf("recorded %+v", w.lastIncident())
		}
	})
}

func TestRestartInOneSampleIsNoIncident(t *testing.T) {
	inWorld(t, func(w *world) {
		w.start("n1", lead)
		w.put(&appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Namespace: "blog", Name: "db"}, Status: appsv1.DeploymentStatus{Replicas: 1}})
		w.pass(time.Minute)
		w.pass(sampleInterval, Problem{ID: "db", Summary: "db is down", Outage: true})
		w.pass(time.Minute)

		if _, stored := w.store.Get(incidentLogKey); stored {
			t.Errorf("recorded %+v", w.lastIncident())
		}
	})
}

func TestEachOccurrenceOfADatedProblemHasItsMessage(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addTarget("ok", delivery.Webhook)
		w.start("n1", lead)
		closed := Problem{ID: "closed", Summary: "web fails", Final: true, Dated: true, Since: time.Now().Add(time.Millisecond)}
		w.pass(time.Minute, closed)
		w.want("firing closed")

		closed.Summary = "worker fails"
		closed.Since = time.Now()
		w.pass(5*time.Minute, closed)
		w.wantText(w.want("resolved closed", "firing closed")[1], "worker fails")
	})
}
