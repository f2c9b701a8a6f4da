// Does what RocksDB's stock tools cannot: rocksdb_host URI DIRECTORY STEP...
#include <rocksdb/db.h>
#include <rocksdb/sst_file_writer.h>
#include <rocksdb/utilities/backup_engine.h>
#include <rocksdb/utilities/checkpoint.h>
#include <sys/stat.h>

#include <cstdio>
#include <iostream>
#include <utility>

#include "../../rocksdb/btrlog_rocksdb.h"

namespace {

using namespace rocksdb;

Options* options;
DB* db;
std::vector<ColumnFamilyHandle*> families;

void Check(const Status& status) {
  if (status.ok()) return;
  std::fprintf(stderr, "%s\n", status.ToString().c_str());
  std::_Exit(1);
}

void Open(const std::string& directory) {
  std::vector<std::string> names;
  if (!DB::ListColumnFamilies({}, directory, &names).ok()) names = {"default"};
  std::vector<ColumnFamilyDescriptor> all(names.size());
  for (size_t i = 0; i < names.size(); i++) all[i].name = names[i];
  Check(DB::Open(*options, directory, all, &families, &db));
}

void Put(const char* key) {
  WriteOptions durable;
  durable.sync = true;
  Check(db->Put(durable, families.back(), key, "value"));
}

void Ingest(const std::string& file, const IngestExternalFileOptions& how) {
  SstFileWriter table({}, {});
  Check(table.Open(file));
  Check(table.Put("key", "value"));
  Check(table.Finish());
  Check(db->IngestExternalFile({file}, how));
}

// Exports the default column family, and imports it as another.
void Import(const std::string& directory) {
  Checkpoint* checkpoint = nullptr;
  ExportImportFilesMetaData* files = nullptr;
  Check(Checkpoint::Create(db, &checkpoint));
  Check(std::unique_ptr<Checkpoint>(checkpoint)->ExportColumnFamily(families.front(), directory, &files));
  Check(db->CreateColumnFamilyWithImport({}, "more", {}, *std::unique_ptr<ExportImportFilesMetaData>(files),
                                         &families.emplace_back()));
}

// Directories take the names of the next files of options.
void BlockOptions(const std::string& directory) {
  for (int i = 100; i < 200; i++) {
    mkdir((directory + "/OPTIONS-0000" + std::to_string(i).substr(1) + ".dbtmp").c_str(), 0700);
  }
}

// The checkpoint has a copy of the WAL, because nothing is flushed.
void Save(const std::string& directory) {
  Checkpoint* checkpoint = nullptr;
  Check(Checkpoint::Create(db, &checkpoint));
  Check(std::unique_ptr<Checkpoint>(checkpoint)->CreateCheckpoint(directory, UINT64_MAX));
}

void BackUp(const std::string& directory) {
  BackupEngine* engine = nullptr;
  Check(BackupEngine::Open(BackupEngineOptions(directory), options->env, &engine));
  Check(std::unique_ptr<BackupEngine>(engine)->CreateNewBackup(db));
}

void VerifyAndRestore(const std::string& directory, const std::string& to) {
  BackupEngineReadOnly* opened = nullptr;
  Check(BackupEngineReadOnly::Open(BackupEngineOptions(directory), options->env, &opened));
  const std::unique_ptr<BackupEngineReadOnly> engine(opened);
  Check(engine->VerifyBackup(1, true));
  Check(engine->RestoreDBFromLatestBackup(to, to));
}

void ExpectRefusal(const std::string& call, const std::string& file, const IOStatus& status) {
  if (!status.IsNotSupported())
    std::fprintf(stderr, "%s of %s: %s\n", call.c_str(), file.c_str(), status.ToString().c_str());
}

void TamperWith(FileSystem& files, const std::string& file, const std::string& other) {
  std::unique_ptr<FSWritableFile> writable;
  std::unique_ptr<FSRandomRWFile> random;
  std::unique_ptr<MemoryMappedFileBuffer> mapped;
  std::shared_ptr<Logger> logger;
  ExpectRefusal("ReopenWritableFile", file, files.ReopenWritableFile(file, {}, &writable, nullptr));
  ExpectRefusal("NewRandomRWFile", file, files.NewRandomRWFile(file, {}, &random, nullptr));
  ExpectRefusal("NewMemoryMappedFileBuffer", file, files.NewMemoryMappedFileBuffer(file, &mapped));
  ExpectRefusal("NewLogger", file, files.NewLogger(file, {}, &logger, nullptr));
  ExpectRefusal("Truncate", file, files.Truncate(file, 1, {}, nullptr));
  ExpectRefusal("LinkFile", file, files.LinkFile(other, file, {}, nullptr));
  if (file.find("CURRENT") == std::string::npos) {
    ExpectRefusal("RenameFile", file, files.RenameFile(other, file, {}, nullptr));
  } else {
    ExpectRefusal("NewWritableFile", file, files.NewWritableFile(file, {}, &writable, nullptr));
  }
}

// Tries each way of changing a WAL or a manifest, other than an append.
void Tamper(const std::string& directory) {
  FileSystem& files = *options->env->GetFileSystem();
  const std::string other = directory + "/other", fresh = directory + "/999999.log";
  std::unique_ptr<FSWritableFile> writable;
  Check(files.ReopenWritableFile(other, {}, &writable, nullptr));
  VectorLogPtr wals;
  Check(db->GetSortedWalFiles(wals));
  std::string manifest;
  Check(ReadFileToString(Env::Default(), directory + "/CURRENT", &manifest));
  manifest.pop_back();
  for (const auto& name : {wals.back()->PathName(), manifest, std::string("CURRENT"), std::string("999999.log")}) {
    TamperWith(files, (directory + "/").append(name), other);
  }
  Check(files.NewWritableFile(fresh, {}, &writable, nullptr));
  ExpectRefusal("PositionedAppend", fresh, writable->PositionedAppend("x", 0, {}, nullptr));
  ExpectRefusal("PositionedAppend", fresh, writable->PositionedAppend("x", 0, {}, {}, nullptr));
  ExpectRefusal("Truncate", fresh, writable->Truncate(1, {}, nullptr));
  Check(writable->Truncate(0, {}, nullptr));
}

void PutAtExit() {
  Put("end");
  std::_Exit(0);
}

// Answers the commands "add KEY", "checkpoint DIRECTORY", "flush", "catch-up" and "list" with "ok", and the last one
// with all keys too.
void Serve() {
  for (std::string line; std::getline(std::cin, line);) {
    const std::string argument = line.substr(line.find(' ') + 1);
    std::string answer = "ok";
    if (line.rfind("add ", 0) == 0) Put(argument.c_str());
    if (line.rfind("checkpoint ", 0) == 0) Save(argument);
    if (line == "flush") Check(db->Flush({}));
    if (line == "catch-up") Check(db->TryCatchUpWithPrimary());
    if (line == "list") {
      const std::unique_ptr<Iterator> keys(db->NewIterator({}));
      for (keys->SeekToFirst(); keys->Valid(); keys->Next()) answer += " " + keys->key().ToString();
      Check(keys->status());
    }
    std::cout << answer << '\n' << std::flush;
  }
}

void Obey(const std::string& step, const std::string& directory) {
  IngestExternalFileOptions how;
  how.move_files = step == "ingest-link";
  if (step == "tiny-manifests") options->max_manifest_file_size = 1;
  if (step == "best-efforts") options->best_efforts_recovery = true;
  if (step == "only-new") options->error_if_exists = true;
  if (step == "repair") Check(RepairDB(directory, *options));
  if (step == "destroy-saved") Check(DestroyDB(directory + ".saved", *options));
  if (step == "open") Open(directory);
  if (step == "open-to-read") Check(DB::OpenForReadOnly(*options, directory, &db));
  if (step == "open-secondary") Check(DB::OpenAsSecondary(*options, directory, directory + ".secondary", &db));
  if (step == "close") delete std::exchange(db, nullptr);
  if (step == "destroy") Check(DestroyDB(directory, *options));
  if (step == "back-up") BackUp(directory + ".backups");
  if (step == "verify-and-restore") VerifyAndRestore(directory + ".backups", directory + ".restored");
  if (step == "put") Put("key");
  if (step == "put-unsynced") Check(db->Put({}, "key", "value"));
  if (step == "ingest-copy" || step == "ingest-link") Ingest(directory + ".sst", how);
  if (step == "import") Import(directory + ".exported");
  if (step == "flush") Check(db->Flush({}));
  if (step == "save-again") Save(directory + ".later");
  if (step == "block-options") BlockOptions(directory);
  if (step == "create") Check(db->CreateColumnFamily({}, "more", &families.emplace_back()));
  if (step == "drop") Check(db->DropColumnFamily(families.back()));
  if (step == "save") Save(directory + ".saved");
  if (step == "serve") Serve();
  if (step == "tamper") Tamper(directory);
  if (step == "pause" && std::fputs("paused\n", stderr) >= 0) std::getchar();
  if (step == "put-at-exit") std::exit(std::atexit(PutAtExit));
}

}  // namespace

int main(int argc, char** argv) {
  std::shared_ptr<FileSystem> files;
  Check(btrlog_rocksdb::NewFileSystem(argv[1], &files));
  options = new Options;
  options->env = NewCompositeEnv(files).release();
  options->create_if_missing = true;
  options->fail_if_options_file_error = false;
  for (int i = 3; i < argc; i++) Obey(argv[i], argv[2]);
  std::_Exit(0);
}
