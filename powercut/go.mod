module github.com/btrlog/btrlog/powercut

go 1.25.0

replace github.com/btrlog/btrlog => ..

require github.com/btrlog/btrlog v0.0.0-20270103164616-b7c397a88b4e
