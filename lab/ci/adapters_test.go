package main

import (
	"testing"
	"testing/fstest"
)

func TestAMistakeInAnAdaptersTableIsNamed(t *testing.T) {
	for table, want := range map[string]string{
		`{"stages": [{"name": "new", "lane": "alone", "step": []}]}`: `unknown field "step"`,
		`{"stages": [{"name": "new"}]}`:                              "stage new needs one of the lanes",
		`{"stages": [{"name": "new", "needs": ["kcat"]}]}`:           `the need "kcat" is neither`,
	} {
		_, err := readTree(fstest.MapFS{"integrations/new/ci/stages.json": {Data: []byte(table)}})
		mustFail(t, err, "integrations/new/ci/stages.json: ")
		mustFail(t, err, want)
	}
}
