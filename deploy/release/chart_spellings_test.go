package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/lab/rig/spellings"
	"github.com/btrlog/btrlog/notation"
)

// allParts turns on the parts of the chart that have values to read.
const allParts = `
csi: {enabled: true}
kafka: {replicas: 1}
mirror: [{name: m, sourceNodes: ["east:4460"], sourceSecret: s}]
`

// render returns the manifests for a line of YAML, in which VALUE stands for the value.
func render(lab shell, line string, value any) (string, error) {
	line = strings.ReplaceAll(line, "VALUE", string(must(json.Marshal(value))))
	check(lab.t, os.WriteFile(filepath.Join(lab.dir, "parts.yaml"), []byte(allParts), 0o644))
	check(lab.t, os.WriteFile(filepath.Join(lab.dir, "line.yaml"), []byte(line), 0o644))
	chart := must(filepath.Abs("../helm/btrlog"))
	return lab.try("helm template logs -f values.yaml -f parts.yaml -f line.yaml " + chart)
}

// checkValue follows each example to the text after a prefix in the manifests, and reads it as its
// receiver does. A wrong example must fail in Helm, and not later in a pod.
func checkValue[T comparable](lab shell, table spellings.Table[T], line, prefix string, read func(string) (T, error)) {
	table.Check(lab.t, line, func(text string) (value T, _ error) {
		manifests, err := render(lab, line, text)
		if err != nil {
			return value, err
		}
		found := regexp.MustCompile(prefix + `"?([^"\n]*)`).FindStringSubmatch(manifests)
		if found == nil {
			lab.t.Fatalf("%s: the manifests lack %q", line, prefix)
		}
		if value, err = read(found[1]); err != nil {
			lab.t.Errorf("%s: the chart passes %q on as %q: %v", line, text, found[1], err)
		}
		return value, nil
	})
}

// quantity reads a size in Kubernetes' form.
func quantity(text string) (int64, error) {
	if !regexp.MustCompile(`^[0-9.]+([KMGTPE]i|[kMGTPE])?$`).MatchString(text) {
		return 0, fmt.Errorf("%q is no quantity", text)
	}
	return notation.Size(text + "B")
}

func TestChartSpellings(t *testing.T) {
	lab := chartLab(t)
	checkValue(lab, spellings.Sizes, "storage: {size: VALUE}", " storage: ", quantity)
	checkValue(lab, spellings.Sizes, "storage: {budget: VALUE}", "--disk-budget=", notation.Size)
	checkValue(lab, spellings.Sizes, "csi: {cache: {size: VALUE}}", "--cache-size=", notation.Size)
	checkValue(lab, spellings.Shares, "csi: {cache: {keepFree: VALUE}}", "--keep-free=", notation.Percent)
	checkValue(lab, spellings.Durations, "replaceAfter: VALUE", "REPLACE_AFTER, value: ", notation.Duration)
	checkValue(lab, spellings.Durations, "csi: {failoverAfter: VALUE}", "--after=", notation.Duration)

	const class = "csi: {classes: [{name: c, secret: s, parameters: {%s: VALUE}}]}"
	checkValue(lab, spellings.Durations, fmt.Sprintf(class, "keepFor"), "keepFor: ", notation.Duration)
	checkValue(lab, spellings.Booleans, fmt.Sprintf(class, "syncWrites"), "syncWrites: ", notation.Bool)

	const mirror = "mirror: [{name: m, sourceSecret: s, sourceNodes: %s}]"
	asItIs := func(text string) (string, error) { return text, nil }
	checkValue(lab, spellings.Durations, fmt.Sprintf(mirror, `["a:1"], delay: VALUE`), "--delay=", notation.Duration)
	checkValue(lab, spellings.Addresses, fmt.Sprintf(mirror, "[VALUE]"), `(?s)- mirror\n.*?--nodes=`, asItIs)

	// Without credentials, a class needs its Secret only for the keys.
	spellings.Booleans.Check(t, "encrypted", func(text string) (bool, error) {
		manifests, err := render(lab, "credentials: {insecure: true}\n"+fmt.Sprintf(class, "encrypted"), text)
		return strings.Contains(manifests, "provisioner-secret-name"), err
	})
}

func TestChartSpellingsOfSwitches(t *testing.T) {
	lab := chartLab(t)
	const switches = `{hostNetwork: VALUE, credentials: {insecure: VALUE}, admin: {enabled: VALUE},
  csi: {enabled: VALUE}, networkPolicy: {enabled: VALUE}, podMonitor: {enabled: VALUE}}`
	on := must(render(lab, switches, true))
	off := must(render(lab, switches, false))
	spellings.Booleans.Check(t, "the chart", func(text string) (bool, error) {
		manifests, err := render(lab, switches, text)
		if err == nil && manifests != on && manifests != off {
			t.Errorf("%q turns only some switches on", text)
		}
		return manifests == on, err
	})
}

// These are YAML's numbers, and the forms that only one value takes.
func TestChartSpellingsOfItsOwn(t *testing.T) {
	lab := chartLab(t)
	for line, want := range map[string]string{
		"storage: {size: 100G}":            `storage: "100G"`,
		"csi: {cache: {size: 4294967296}}": "--cache-size=4294967296\n",
		"csi: {cache: {keepFree: 0}}":      "--keep-free=0\n",
		"replaceAfter: -1s":                `value: "-1s"`,
		"replaceAfter: never":              `value: "never"`,
		"hostNetwork: 1":                   "hostNetwork: true",
	} {
		if manifests, err := render(lab, line, nil); err != nil || !strings.Contains(manifests, want) {
			t.Errorf("%s: the manifests lack %q; error %v", line, want, err)
		}
	}
	for _, line := range []string{"storage: {size: 100}", "replaceAfter: 30", "csi: {cache: {keepFree: 91%}}"} {
		if _, err := render(lab, line, nil); err == nil {
			t.Errorf("%s is accepted", line)
		}
	}
}
