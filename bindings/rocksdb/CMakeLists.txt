# RocksDB's C++ interface changes with each release, so the plugin is built against the one that will load it.
cmake_minimum_required(VERSION 3.18)
project(btrlog_rocksdb CXX)
set(CMAKE_CXX_STANDARD 20)

find_package(btrlog REQUIRED)
find_path(ROCKSDB_HEADERS rocksdb/db.h REQUIRED)
find_library(ROCKSDB_LIBRARY rocksdb REQUIRED)

add_library(btrlog_rocksdb SHARED file_system.cc mirror.cc view.cc)
target_include_directories(btrlog_rocksdb SYSTEM PUBLIC ${CMAKE_CURRENT_SOURCE_DIR} ${ROCKSDB_HEADERS})
target_link_libraries(btrlog_rocksdb PUBLIC ${ROCKSDB_LIBRARY} PRIVATE btrlog::btrlog)
# A release build of RocksDB may lack the type information of its classes.
target_compile_options(btrlog_rocksdb PRIVATE -fno-rtti -Wall -Wextra)

add_executable(btrlog-rocksdb-trim trim.cc)
target_link_libraries(btrlog-rocksdb-trim btrlog_rocksdb)
set_target_properties(btrlog_rocksdb btrlog-rocksdb-trim PROPERTIES INSTALL_RPATH "$ORIGIN/../lib")
install(TARGETS btrlog_rocksdb btrlog-rocksdb-trim)
install(FILES btrlog_rocksdb.h TYPE INCLUDE)
