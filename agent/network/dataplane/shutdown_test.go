package dataplane

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/runtime/loadbalancer"
)

func TestClosePorts(t *testing.T) {
	for name, tt := range map[string]struct {
		openFor, want time.Duration
		wantErr       bool
	}{
		"no connection":   {},
		"slow request":    {openFor: 2 * time.Second, want: 2 * time.Second},
		"idle connection": {openFor: 30 * time.Second, want: closePortsTimeout, wantErr: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newFixture(t)
				port := loadbalancer.Frontend{Protocol: loadbalancer.TCP, Port: 80}
				w.put(loadBalancerService(), slice(testEndpoint{addr: "10.64.1.5", node: "n2"}))
				w.expectEqual("published port", "[10.64.1.5:8080]", w.endpointsOf(port))
				w.table.AddTraffic(vip, 1, 1)
				w.table.AddTraffic(port, 1, 1)
				time.AfterFunc(tt.openFor, func() { w.table.AddTraffic(port, 0, 0) })

				start := time.Now()
				err := w.dp.ClosePorts(t.Context())
				if took := time.Since(start); (err != nil) != tt.wantErr || took < tt.want || took > tt.want+closePortsPoll {
					t.Errorf("ClosePorts() = %v after %v, want error %t after %v", err, took, tt.wantErr, tt.want)
				}
				const refused = "invalid IP 80 [][] false"
				w.expectEqual("closed port", refused, w.externalFrontends)
				w.put(slice(testEndpoint{addr: "10.64.1.6", node: "n2"}))
				w.expectEqual("cluster IP", "[10.64.1.6:8080]", w.endpointsOf(vip))
				w.expectEqual("closed port after a change", refused, w.externalFrontends)

				time.Sleep(reopenDelay)
				w.expectEqual("port of a host that stayed up", "[10.64.1.6:8080]", w.endpointsOf(port))
			})
		})
	}
}
