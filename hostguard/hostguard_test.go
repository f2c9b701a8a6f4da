package hostguard

import (
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
)

func TestAServerAnswersOnlyToNamesThatNoStrangerHas(t *testing.T) {
	machine, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	client := http.Header{"User-Agent": {"Go-http-client/1.1"}}
	disguised := http.Header{"User-Agent": {"Go-http-client/1.1"}, "Connection": {"keep-alive"}}
	for _, c := range []struct {
		host              string
		header            http.Header
		loopback, exposed bool
	}{
		{"127.0.0.1:4460", nil, true, true},
		{"[::1]:4460", nil, true, true},
		{"[::1]", nil, true, true},
		{"LocalHost.:80", nil, true, true},
		{machine + ":1", nil, true, true},
		{"n1.example.com", nil, true, true},
		{"btrlog.shop.svc.cluster.local:4460", nil, false, true},
		{"logs.example.com:4460", client, false, true},
		{"page.example:4460", nil, false, false},
		{"page.example:4460", disguised, false, false},
		{"localhost.page.example", nil, false, false},
		{"127.0.0.1.page.example", nil, false, false},
		{"btrlog.svc.page.example", nil, false, false},
		{machine + ".page.example", nil, false, false},
	} {
		for exposed, want := range map[bool]bool{false: c.loopback, true: c.exposed} {
			served := false
			serve := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { served = true })
			request := &http.Request{Host: c.host, Header: c.header}
			New(exposed, "n1.example.com:4460").Wrap(serve).ServeHTTP(httptest.NewRecorder(), request)
			if served != want {
				t.Errorf("%s with %v, exposed %v: served is %v, want %v", c.host, c.header, exposed, served, want)
			}
		}
	}
}
