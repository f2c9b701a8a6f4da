module github.com/btrlog/btrlog/test/powercut

go 1.25.0

replace github.com/btrlog/btrlog => ../..

require github.com/btrlog/btrlog v0.0.0-20270108113113-547e23c1a00b
