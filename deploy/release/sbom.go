package main

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"strings"
	"time"

	cdx "github.com/CycloneDX/cyclonedx-go"

	"github.com/btrlog/btrlog/internal/base/release"
)

// addSBOM writes a CycloneDX bill of materials. It lists what the linker recorded in the binary, so
// it leaves out modules that only tests or other platforms use.
func (b *build) addSBOM(p *program) error {
	self := component(cdx.ComponentTypeApplication, ownModule+"/cmd/btrlog", "v"+release.Version)
	self.Hashes = &[]cdx.Hash{{Algorithm: cdx.HashAlgoSHA256, Value: fmt.Sprintf("%x", sha256.Sum256(p.binary))}}
	self.Licenses = &cdx.Licenses{{License: &cdx.License{ID: "Apache-2.0"}}}
	self.Properties = &[]cdx.Property{
		{Name: "btrlog:commit", Value: b.commit},
		{Name: "btrlog:platform", Value: "linux/" + p.arch},
		{Name: "btrlog:tags", Value: b.tags},
	}
	parts := []cdx.Component{component(cdx.ComponentTypeLibrary, "stdlib", strings.TrimPrefix(p.info.GoVersion, "go"))}
	for _, m := range p.dependencies() {
		if m.Replace != nil {
			m = m.Replace
		}
		c := component(cdx.ComponentTypeLibrary, m.Path, m.Version)
		c.Properties = &[]cdx.Property{{Name: "btrlog:go.sum", Value: m.Sum}}
		parts = append(parts, c)
	}
	var refs []string
	for _, c := range parts {
		refs = append(refs, c.BOMRef)
	}
	bom := cdx.NewBOM()
	bom.Metadata = &cdx.Metadata{Timestamp: b.time.Format(time.RFC3339), Component: &self}
	bom.Components, bom.Dependencies = &parts, &[]cdx.Dependency{{Ref: self.BOMRef, Dependencies: &refs}}
	var text bytes.Buffer
	err := cdx.NewBOMEncoder(&text, cdx.BOMFileFormatJSON).SetPretty(true).EncodeVersion(bom, cdx.SpecVersion1_6)
	b.files[b.name("linux_"+p.arch+".cdx.json")] = text.Bytes()
	return err
}

func component(kind cdx.ComponentType, path, version string) cdx.Component {
	purl := "pkg:golang/" + path + "@" + strings.ReplaceAll(version, "+", "%2B")
	return cdx.Component{Type: kind, BOMRef: purl, Name: path, Version: version, PackageURL: purl}
}
