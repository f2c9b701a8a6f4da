# find_package(btrlog) defines btrlog::btrlog, the shared library, and btrlog::static. Both serve C and C++.
if(NOT TARGET btrlog::btrlog)
  get_filename_component(_btrlog "${CMAKE_CURRENT_LIST_DIR}/../../.." ABSOLUTE)
  add_library(btrlog::btrlog SHARED IMPORTED)
  add_library(btrlog::static STATIC IMPORTED)
  set_target_properties(btrlog::btrlog btrlog::static PROPERTIES INTERFACE_INCLUDE_DIRECTORIES "${_btrlog}/include")
  set_target_properties(btrlog::btrlog PROPERTIES IMPORTED_LOCATION "${_btrlog}/lib/libbtrlog.so.1")
  set_target_properties(btrlog::static PROPERTIES IMPORTED_LOCATION "${_btrlog}/lib/libbtrlog.a"
    INTERFACE_LINK_LIBRARIES -pthread)
  unset(_btrlog)
endif()
