//! Tells the linker that Node.js supplies the Node-API's functions.

fn main() {
    napi_build::setup();
}
