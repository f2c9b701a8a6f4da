package main

import (
	_ "crypto/sha256" // for package digest
	"encoding/json"
	"encoding/pem"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/crypto/x509roots/fallback/bundle"

	"github.com/btrlog/btrlog/internal/base/release"
)

var schema = specs.Versioned{SchemaVersion: 2}

// layout holds the files of an OCI image layout.
type layout []entry

// add stores a blob.
func (l *layout) add(mediaType string, content []byte) oci.Descriptor {
	d := digest.FromBytes(content)
	*l = append(*l, entry{"blobs/sha256/" + d.Encoded(), 0o644, content})
	return oci.Descriptor{MediaType: mediaType, Digest: d, Size: int64(len(content))}
}

// addImage builds one image for all architectures, as a tar archive of an OCI layout.
func (b *build) addImage(programs []*program) {
	l := layout{{"blobs/", 0o755, nil}, {"blobs/sha256/", 0o755, nil}}
	index := oci.Index{Versioned: schema, MediaType: oci.MediaTypeImageIndex}
	for _, p := range programs {
		platform := oci.Platform{OS: "linux", Architecture: p.arch}
		layer := b.tar(rootFiles(p))
		config := oci.Image{
			Created:  &b.time,
			Platform: platform,
			Config:   b.imageConfig(),
			RootFS:   oci.RootFS{Type: "layers", DiffIDs: []digest.Digest{digest.FromBytes(layer)}},
			History:  []oci.History{{Created: &b.time, CreatedBy: "make release"}},
		}
		manifest := l.add(oci.MediaTypeImageManifest, must(json.Marshal(oci.Manifest{
			Versioned: schema,
			MediaType: oci.MediaTypeImageManifest,
			Config:    l.add(oci.MediaTypeImageConfig, must(json.Marshal(config))),
			Layers:    []oci.Descriptor{l.add(oci.MediaTypeImageLayerGzip, gzipped(layer))},
		})))
		manifest.Platform = &platform
		index.Manifests = append(index.Manifests, manifest)
	}
	image := l.add(oci.MediaTypeImageIndex, must(json.Marshal(index)))
	image.Annotations = map[string]string{oci.AnnotationRefName: release.Version}
	index.Manifests = []oci.Descriptor{image}
	b.files[b.name("image.tar")] = b.tar(slices.Concat([]entry{
		{oci.ImageLayoutFile, 0o644, must(json.Marshal(oci.ImageLayout{Version: oci.ImageLayoutVersion}))},
		{oci.ImageIndexFile, 0o644, must(json.Marshal(index))},
	}, l))
}

func (b *build) imageConfig() oci.ImageConfig {
	return oci.ImageConfig{
		User:         fmt.Sprintf("%d:%[1]d", nonRoot), // Kubernetes can verify only a number
		Entrypoint:   []string{"/usr/bin/btrlog"},
		Env:          []string{"PATH=/usr/bin"},
		WorkingDir:   "/" + dataDir,
		ExposedPorts: map[string]struct{}{"4460/tcp": {}, "4460/udp": {}},
		Labels: map[string]string{
			oci.AnnotationTitle:    "btrlog",
			oci.AnnotationVersion:  release.Version,
			oci.AnnotationRevision: b.commit,
			oci.AnnotationSource:   "https://" + ownModule,
			oci.AnnotationLicenses: "Apache-2.0",
		},
	}
}

// rootFiles returns the whole file system of the image.
func rootFiles(p *program) (files []entry) {
	for _, dir := range []string{
		"etc/", "etc/ssl/", "etc/ssl/certs/", "usr/", "usr/bin/", "usr/share/", "usr/share/doc/",
		"usr/share/doc/btrlog/", "var/", "var/lib/", dataDir,
	} {
		files = append(files, entry{dir, 0o755, nil})
	}
	return append(files,
		entry{"tmp/", 0o1777, nil},
		entry{"etc/passwd", 0o644, fmt.Appendf(nil, "btrlog:x:%d:%[1]d::/%s:/sbin/nologin\n", nonRoot, dataDir)},
		entry{"etc/group", 0o644, fmt.Appendf(nil, "btrlog:x:%d:\n", nonRoot)},
		entry{"etc/ssl/certs/ca-certificates.crt", 0o644, publicRoots()},
		entry{"usr/bin/btrlog", 0o755, p.binary},
		entry{"usr/share/doc/btrlog/copyright", 0o644, p.licence},
		entry{"usr/share/doc/btrlog/third-party-notices", 0o644, p.notices},
	)
}

// publicRoots returns Mozilla's root certificates, which a node needs to reach a cloud's object
// store. They come from a module, because the build machine's own list is not reproducible.
func publicRoots() []byte {
	roots := []byte("# Mozilla's root certificates, under the licence https://mozilla.org/MPL/2.0/\n")
	for root := range bundle.Roots() {
		if root.Constraint == nil { // PEM cannot express limited trust
			roots = append(roots, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
		}
	}
	return roots
}
