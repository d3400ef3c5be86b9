# Defines coracle::client and coracle::client_static. This file lies in lib/cmake/coracle_client.
if(TARGET coracle::client)
  return()
endif()
block()
  get_filename_component(prefix "${CMAKE_CURRENT_LIST_DIR}/../../.." ABSOLUTE)
  add_library(coracle::client SHARED IMPORTED)
  add_library(coracle::client_static STATIC IMPORTED)
  set_target_properties(coracle::client coracle::client_static PROPERTIES
    INTERFACE_INCLUDE_DIRECTORIES "${prefix}/include")
  set_target_properties(coracle::client PROPERTIES
    IMPORTED_LOCATION "${prefix}/lib/libcoracle_client.so")
  set_target_properties(coracle::client_static PROPERTIES
    IMPORTED_LOCATION "${prefix}/lib/libcoracle_client.a"
    INTERFACE_LINK_LIBRARIES "pthread;dl;m")
endblock()
