//! The C interface of GSS-API (RFC 2744), and RAII wrappers for the objects that it allocates.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::marker::PhantomData;
use std::ptr::{null, null_mut};
use std::sync::OnceLock;

use libloading::Library;

use crate::Error;

/// The shared library of MIT Kerberos. Other GSS-API implementations are not supported, because
/// they differ in struct layout and extensions.
const LIBRARY: &str = "libgssapi_krb5.so.2";

/// An ASN.1 object identifier, in the layout of GSS-API's `gss_OID_desc`.
#[repr(C)]
pub(crate) struct Oid {
    length: u32,
    elements: *const u8,
}

impl Oid {
    /// The Kerberos 5 mechanism: 1.2.840.113554.1.2.2.
    pub(crate) const KERBEROS: &Self = &Self::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02");
    /// The name type of Kerberos principals: 1.2.840.113554.1.2.2.1.
    pub(crate) const PRINCIPAL_NAME: &Self =
        &Self::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");
    /// The name type of `service@host` names: 1.2.840.113554.1.2.1.4.
    pub(crate) const HOST_BASED_SERVICE: &Self =
        &Self::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04");

    const fn new(der: &'static [u8]) -> Self {
        Self {
            length: der.len() as u32,
            elements: der.as_ptr(),
        }
    }
}

/// A borrowed array: `gss_buffer_desc` for bytes, and `gss_OID_set_desc` for OIDs.
#[repr(C)]
pub(crate) struct Slice<'a, T> {
    length: usize,
    elements: *const T,
    borrow: PhantomData<&'a [T]>,
}

impl<'a, T> Slice<'a, T> {
    pub(crate) fn new(elements: &'a [T]) -> Self {
        Self {
            length: elements.len(),
            elements: elements.as_ptr(),
            borrow: PhantomData,
        }
    }

    /// An array that the library may modify.
    pub(crate) fn writable(elements: &'a mut [T]) -> Self {
        Self {
            length: elements.len(),
            elements: elements.as_mut_ptr(),
            borrow: PhantomData,
        }
    }
}

/// An array of key-value string pairs, in the layout of GSS-API's `gss_key_value_set_desc`.
#[repr(C)]
pub(crate) struct KeyValueSet {
    pub(crate) count: u32,
    pub(crate) elements: *const [*const c_char; 2],
}

/// A `gss_buffer_desc` that the library fills.
#[repr(C)]
pub(crate) struct Buffer {
    length: usize,
    value: *const u8,
}

impl Buffer {
    pub(crate) fn new() -> Self {
        Self {
            length: 0,
            value: null(),
        }
    }

    pub(crate) fn to_vec(&self) -> Vec<u8> {
        if self.value.is_null() {
            return Vec::new();
        }
        // SAFETY: only the library sets the fields, to an allocation that lives until `drop`.
        unsafe { std::slice::from_raw_parts(self.value, self.length) }.to_vec()
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if let Ok(api) = Api::get() {
            // SAFETY: the buffer is empty or was allocated by the library.
            unsafe { (api.gss_release_buffer)(&mut 0, self) };
        }
    }
}

/// An opaque name, credential or context.
pub(crate) type Handle = *mut c_void;

/// An optional argument that is always null here.
type Unused = *mut c_void;

/// Functions of `libkrb5`, which the GSS-API library links. Zero means success.
struct Krb5 {
    init_context: unsafe extern "C" fn(context: &mut Handle) -> i32,
    get_host_realm: unsafe extern "C" fn(Handle, host: *const c_char, &mut *mut *mut c_char) -> i32,
    free_host_realm: unsafe extern "C" fn(Handle, realms: *mut *mut c_char) -> i32,
    free_context: unsafe extern "C" fn(Handle),
}

macro_rules! functions {
    ($($name:ident($($argument:ident: $type:ty),*);)*) => {
        /// The loaded GSS-API functions. Each sets a minor status and returns the major status.
        pub(crate) struct Api {
            $(pub(crate) $name:
                unsafe extern "C" fn(minor: &mut u32, $($argument: $type),*) -> u32,)*
            krb5: Krb5,
            _library: Library,
        }

        fn load() -> Result<Api, libloading::Error> {
            // SAFETY: the library's initializers have no preconditions, the signatures are those of
            // gssapi.h, gssapi_ext.h and krb5.h, and the pointers are stored with the library.
            unsafe {
                let library = Library::new(LIBRARY)?;
                Ok(Api {
                    $($name: *library.get(stringify!($name).as_bytes())?,)*
                    krb5: Krb5 {
                        init_context: *library.get(b"krb5_init_context")?,
                        get_host_realm: *library.get(b"krb5_get_host_realm")?,
                        free_host_realm: *library.get(b"krb5_free_host_realm")?,
                        free_context: *library.get(b"krb5_free_context")?,
                    },
                    _library: library,
                })
            }
        }
    };
}

functions! {
    gss_import_name(text: &Slice<u8>, kind: &Oid, name: &mut Handle);
    gss_display_name(name: Handle, text: &mut Buffer, kind: Unused);
    gss_acquire_cred_from(
        name: Handle, lifetime: u32, mechanisms: &Slice<Oid>, usage: c_int,
        store: Option<&KeyValueSet>, credential: &mut Handle, actual_mechanisms: Unused,
        actual_lifetime: Unused
    );
    gss_inquire_cred(
        credential: Handle, name: &mut Handle, lifetime: Unused, usage: Unused, mechanisms: Unused
    );
    gss_init_sec_context(
        credential: Handle, context: &mut Handle, target: Handle, mechanism: &Oid, flags: u32,
        lifetime: u32, bindings: Unused, input: &Slice<u8>, actual_mechanism: Unused,
        output: &mut Buffer, actual_flags: Unused, actual_lifetime: Unused
    );
    gss_wrap(
        context: Handle, encrypt: c_int, quality: u32, input: &Slice<u8>, encrypted: Unused,
        output: &mut Buffer
    );
    gss_unwrap(
        context: Handle, input: &Slice<u8>, output: &mut Buffer, encrypted: Unused, quality: Unused
    );
    gss_display_status(
        status: u32, kind: c_int, mechanism: Unused, more: &mut u32, text: &mut Buffer
    );
    gss_release_buffer(buffer: &mut Buffer);
    gss_release_name(name: &mut Handle);
    gss_release_cred(credential: &mut Handle);
    gss_delete_sec_context(context: &mut Handle, token: Unused);
}

impl Api {
    /// Loads the library on first use. It is never unloaded.
    pub(crate) fn get() -> Result<&'static Self, Error> {
        static API: OnceLock<Option<Api>> = OnceLock::new();
        API.get_or_init(|| load().ok())
            .as_ref()
            .ok_or(Error::Library(LIBRARY))
    }

    /// The realm of `host` in the `domain_realm` section of `krb5.conf`, or else an empty string.
    /// GSS-API applies that section only to names that it also canonicalizes.
    pub(crate) fn host_realm(&self, host: &CStr) -> String {
        let (mut context, mut realms) = (null_mut(), null_mut());
        let mut realm = String::new();
        // SAFETY: each object is used only after the call that creates it succeeded, and is freed
        // once. The list is a null-terminated array of C strings.
        unsafe {
            if (self.krb5.init_context)(&mut context) != 0 {
                return realm;
            }
            if (self.krb5.get_host_realm)(context, host.as_ptr(), &mut realms) == 0 {
                if !(*realms).is_null() {
                    realm = CStr::from_ptr(*realms).to_string_lossy().into_owned();
                }
                (self.krb5.free_host_realm)(context, realms);
            }
            (self.krb5.free_context)(context);
        }
        realm
    }

    /// Runs a GSS-API call and returns its major status, or the library's error message.
    pub(crate) fn check(&self, call: impl FnOnce(&mut u32) -> u32) -> Result<u32, Error> {
        const ERROR_BITS: u32 = 0xffff_0000;
        const MAJOR: c_int = 1;
        const MINOR: c_int = 2;
        let mut minor = 0;
        let major = call(&mut minor);
        if major & ERROR_BITS == 0 {
            return Ok(major);
        }
        let (status, kind) = if minor == 0 {
            (major, MAJOR)
        } else {
            (minor, MINOR)
        };
        let mut text = Buffer::new();
        // SAFETY: any status is allowed, and the mechanism is optional.
        unsafe { (self.gss_display_status)(&mut 0, status, kind, null_mut(), &mut 0, &mut text) };
        Err(Error::Failed(
            String::from_utf8_lossy(&text.to_vec()).into_owned(),
        ))
    }
}
