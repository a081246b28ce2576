//! Safe calls of MIT's `libgssapi_krb5` (RFC 2744), and of the few functions of `libkrb5` and the C library that
//! GSS-API lacks. This is the only module with `unsafe`.
//!
//! Each handle of the library has one owner here, which releases it. The library copies what it keeps of an argument,
//! so arguments need to live for the call only. It writes to no input, whatever its prototypes say.

use std::collections::BTreeSet;
use std::ffi::{CStr, CString, OsStr, c_char, c_int, c_long, c_void};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::{IpAddr, SocketAddr};
use std::ptr::{null, null_mut};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::net::SocketAddrAny;

const FILE: &str = "libgssapi_krb5.so.2";

/// 1.2.840.113554.1.2.2
const KERBEROS: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02");
/// 1.2.840.113554.1.2.2.1
const PRINCIPAL_NAME: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");
/// 1.2.840.113554.1.2.1.4
const HOST_BASED_SERVICE: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04");

const INITIATE: c_int = 1;
const ACCEPT: c_int = 2;
const MAJOR_STATUS: c_int = 1;
const MINOR_STATUS: c_int = 2;
/// The flags for mutual authentication, sequence numbers and integrity.
const CONTEXT_FLAGS: u32 = 2 | 8 | 32;
const CONTINUE_NEEDED: u32 = 1;
/// The bits of a major status that report an error.
const ERROR_BITS: u32 = 0xffff_0000;
/// The major status that leaves the explanation to the minor one.
const FAILURE: u32 = 13 << 16;

/// `KRB5_KT_END`
const END_OF_KEYTAB: i32 = -1_765_328_202;

type Handle = *mut c_void;

#[repr(C)]
struct Buffer {
    length: usize,
    value: *const u8,
}

#[repr(C)]
struct Oid {
    length: u32,
    elements: *const u8,
}

#[repr(C)]
struct OidSet {
    count: usize,
    elements: *const Oid,
}

#[repr(C)]
struct StoreEntry {
    key: *const c_char,
    value: *const c_char,
}

#[repr(C)]
struct Store {
    count: u32,
    elements: *const StoreEntry,
}

/// `krb5_keytab_entry`
#[repr(C)]
struct KeytabEntry {
    magic: i32,
    principal: Handle,
    timestamp: i32,
    version: u32,
    key: Key,
}

/// `krb5_keyblock`
#[repr(C)]
struct Key {
    magic: i32,
    encryption_type: i32,
    length: u32,
    contents: *const u8,
}

impl KeytabEntry {
    const EMPTY: Self = Self {
        magic: 0,
        principal: null_mut(),
        timestamp: 0,
        version: 0,
        key: Key {
            magic: 0,
            encryption_type: 0,
            length: 0,
            contents: null(),
        },
    };
}

impl Buffer {
    const EMPTY: Self = Self {
        length: 0,
        value: null(),
    };

    fn of(bytes: &[u8]) -> Self {
        Self {
            length: bytes.len(),
            value: bytes.as_ptr(),
        }
    }
}

impl Oid {
    const fn new(encoded: &'static [u8]) -> Self {
        Self {
            length: encoded.len() as u32,
            elements: encoded.as_ptr(),
        }
    }
}

macro_rules! functions {
    ($(fn $name:ident($($parameter:ty),* $(,)?) $(-> $result:ty)?;)*) => {
        /// The loaded library.
        #[derive(Debug)]
        pub(crate) struct Library {
            $($name: unsafe extern "C" fn($($parameter),*) $(-> $result)?,)*
            _file: libloading::Library,
        }

        impl Library {
            fn open() -> Result<Self, libloading::Error> {
                // SAFETY: The initializers of the library have no preconditions. The types are those of its headers,
                // and the functions stay loaded as long as the struct has the file.
                unsafe {
                    let file = libloading::Library::new(FILE)?;
                    Ok(Self { $($name: *file.get(stringify!($name).as_bytes())?,)* _file: file })
                }
            }
        }
    };
}

// Handles and optional results that we never ask for are all `Handle`.
functions! {
    fn gss_import_name(*mut u32, *const Buffer, *const Oid, *mut Handle) -> u32;
    fn gss_display_name(*mut u32, Handle, *mut Buffer, Handle) -> u32;
    fn gss_release_name(*mut u32, *mut Handle) -> u32;
    fn gss_acquire_cred_from(*mut u32, Handle, u32, *const OidSet, c_int, *const Store, *mut Handle, Handle, *mut u32) -> u32;
    fn gss_release_cred(*mut u32, *mut Handle) -> u32;
    fn gss_init_sec_context(
        *mut u32, Handle, *mut Handle, Handle, *const Oid, u32, u32, Handle, *const Buffer, Handle, *mut Buffer, Handle, Handle,
    ) -> u32;
    fn gss_accept_sec_context(
        *mut u32, *mut Handle, Handle, *const Buffer, Handle, *mut Handle, Handle, *mut Buffer, Handle, Handle, Handle,
    ) -> u32;
    fn gss_delete_sec_context(*mut u32, *mut Handle, Handle) -> u32;
    fn gss_wrap(*mut u32, Handle, c_int, u32, *const Buffer, Handle, *mut Buffer) -> u32;
    fn gss_unwrap(*mut u32, Handle, *const Buffer, *mut Buffer, Handle, Handle) -> u32;
    fn gss_display_status(*mut u32, u32, c_int, *const Oid, *mut u32, *mut Buffer) -> u32;
    fn gss_release_buffer(*mut u32, *mut Buffer) -> u32;
    fn krb5_init_context(*mut Handle) -> i32;
    fn krb5_free_context(Handle);
    fn krb5_get_default_realm(Handle, *mut *mut c_char) -> i32;
    fn krb5_free_default_realm(Handle, *mut c_char);
    fn krb5_get_host_realm(Handle, *const c_char, *mut *mut *mut c_char) -> i32;
    fn krb5_free_host_realm(Handle, *mut *mut c_char) -> i32;
    fn krb5_kt_default_name(Handle, *mut c_char, c_int) -> i32;
    fn krb5_kt_resolve(Handle, *const c_char, *mut Handle) -> i32;
    fn krb5_kt_close(Handle, Handle) -> i32;
    fn krb5_kt_start_seq_get(Handle, Handle, *mut Handle) -> i32;
    fn krb5_kt_next_entry(Handle, Handle, *mut KeytabEntry, *mut Handle) -> i32;
    fn krb5_kt_end_seq_get(Handle, Handle, *mut Handle) -> i32;
    fn krb5_kt_add_entry(Handle, Handle, *const KeytabEntry) -> i32;
    fn krb5_free_keytab_entry_contents(Handle, *mut KeytabEntry) -> i32;
    fn krb5_parse_name(Handle, *const c_char, *mut Handle) -> i32;
    fn krb5_free_principal(Handle, Handle);
    fn krb5_unparse_name(Handle, Handle, *mut *mut c_char) -> i32;
    fn krb5_free_unparsed_name(Handle, *mut c_char);
    fn krb5_get_error_message(Handle, i32) -> *const c_char;
    fn krb5_free_error_message(Handle, *const c_char);
    fn krb5_get_profile(Handle, *mut Handle) -> i32;
    fn profile_get_boolean(Handle, *const c_char, *const c_char, *const c_char, c_int, *mut c_int) -> c_long;
    fn profile_release(Handle);
    fn krb5_cc_resolve(Handle, *const c_char, *mut Handle) -> i32;
    fn krb5_cc_destroy(Handle, Handle) -> i32;
}

/// A failed call of the library.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct GssError {
    /// The minor status: an error code of Kerberos or of the system, or 0.
    pub(crate) code: i32,
    pub(crate) message: String,
}

impl GssError {
    pub(crate) fn new(message: &str) -> Self {
        Self {
            code: 0,
            message: message.to_owned(),
        }
    }
}

impl Library {
    /// Loads the library once. It stays until the process ends.
    pub(crate) fn get() -> Result<&'static Self, &'static libloading::Error> {
        static LIBRARY: OnceLock<Result<Library, libloading::Error>> = OnceLock::new();
        LIBRARY.get_or_init(Self::open).as_ref()
    }

    /// Makes a call, to which it passes the place for the minor status. Returns the major status unless that is an
    /// error.
    fn call(&self, call: impl FnOnce(*mut u32) -> u32) -> Result<u32, GssError> {
        let mut minor = 0;
        let major = call(&raw mut minor);
        if major & ERROR_BITS == 0 {
            return Ok(major);
        }

        let general = (major != FAILURE).then(|| self.describe(major, MAJOR_STATUS));
        let detail = (minor != 0)
            .then(|| self.describe(minor, MINOR_STATUS))
            .filter(|text| text != "Success");
        let texts: Vec<_> = general.into_iter().chain(detail).collect();
        let message = if texts.is_empty() {
            self.describe(major, MAJOR_STATUS)
        } else {
            texts.join(": ")
        };

        Err(GssError {
            code: minor.cast_signed(),
            message,
        })
    }

    /// Like [`call`](Self::call), for a call that also fills a buffer.
    fn call_for_bytes(
        &self,
        call: impl FnOnce(*mut u32, *mut Buffer) -> u32,
    ) -> Result<(u32, Vec<u8>), GssError> {
        let mut output = Buffer::EMPTY;
        let major = self.call(|minor| call(minor, &raw mut output));
        // SAFETY: The buffer is as it was, or the library has filled it, which it may do in spite of an error.
        let bytes = unsafe { self.take(output) };
        Ok((major?, bytes))
    }

    /// The text of a status. The library keeps the details of the last error for each thread.
    fn describe(&self, status: u32, kind: c_int) -> String {
        let mut text = Buffer::EMPTY;
        // SAFETY: All pointers are valid for the call, and the library fills the buffer.
        let text = unsafe {
            (self.gss_display_status)(&mut 0, status, kind, &KERBEROS, &mut 0, &raw mut text);
            self.take(text)
        };
        String::from_utf8_lossy(&text).into_owned()
    }

    /// Copies and releases a buffer.
    ///
    /// # Safety
    /// It must be [`Buffer::EMPTY`], or the output of a call.
    unsafe fn take(&self, mut buffer: Buffer) -> Vec<u8> {
        if buffer.value.is_null() {
            return Vec::new();
        }

        // SAFETY: The library has allocated this many bytes, and nothing refers to them after the copy.
        unsafe {
            let bytes = std::slice::from_raw_parts(buffer.value, buffer.length).to_vec();
            (self.gss_release_buffer)(&mut 0, &raw mut buffer);
            bytes
        }
    }

    /// Runs `work` with a context of `libkrb5`. Returns `None` if `krb5.conf` is malformed, which the start reports.
    fn with_krb5<T>(&self, work: impl FnOnce(Handle) -> Option<T>) -> Option<T> {
        work(Krb5::new(self).ok()?.1)
    }

    /// Has the library read `krb5.conf`. Blocks.
    pub(crate) fn read_configuration(&self) -> Result<(), GssError> {
        Krb5::new(self).map(drop)
    }

    /// Whether `krb5.conf` switches `dns_canonicalize_hostname` off. Blocks.
    pub(crate) fn keeps_host_names(&self) -> bool {
        let section = c"libdefaults".as_ptr();
        let name = c"dns_canonicalize_hostname".as_ptr();
        let mut profile = null_mut();
        let mut value = 1;

        // SAFETY: After a success, `profile` is ours. A value that is no boolean leaves `value` as it is.
        self.with_krb5(|context| unsafe {
            ((self.krb5_get_profile)(context, &raw mut profile) == 0).then(|| {
                (self.profile_get_boolean)(profile, section, name, null(), 1, &raw mut value);
                (self.profile_release)(profile);
            })
        });

        value == 0
    }

    /// `default_realm` of `krb5.conf`. Blocks.
    pub(crate) fn default_realm(&self) -> Option<String> {
        let mut realm = null_mut();
        // SAFETY: After a success, `realm` is a C string of ours.
        self.with_krb5(|context| unsafe {
            ((self.krb5_get_default_realm)(context, &raw mut realm) == 0).then(|| {
                let text = CStr::from_ptr(realm).to_string_lossy().into_owned();
                (self.krb5_free_default_realm)(context, realm);
                text
            })
        })
    }

    /// The realm that `[domain_realm]` of `krb5.conf` assigns to a host, or an empty one, for which the KDC is asked.
    /// Blocks.
    pub(crate) fn realm_of_host(&self, host: &str) -> Option<String> {
        let host = CString::new(host).ok()?;
        let mut realms = null_mut();

        // SAFETY: After a success, `realms` is a list of C strings of ours, which ends with a null pointer.
        self.with_krb5(|context| unsafe {
            ((self.krb5_get_host_realm)(context, host.as_ptr(), &raw mut realms) == 0).then(
                || {
                    let first = (!(*realms).is_null())
                        .then(|| CStr::from_ptr(*realms).to_string_lossy().into_owned());
                    (self.krb5_free_host_realm)(context, realms);
                    first
                },
            )?
        })
    }

    /// The name of the system's keytab. Blocks.
    pub(crate) fn default_keytab(&self) -> Option<String> {
        const SIZE: u16 = 4096;

        let mut name = [0_u8; SIZE as usize];
        // SAFETY: The library writes at most `SIZE` bytes.
        self.with_krb5(|context| unsafe {
            ((self.krb5_kt_default_name)(context, name.as_mut_ptr().cast(), SIZE.into()) == 0)
                .then_some(())
        })?;

        Some(
            CStr::from_bytes_until_nul(&name)
                .ok()?
                .to_string_lossy()
                .into_owned(),
        )
    }
}

/// A context of `libkrb5`.
struct Krb5<'a>(&'a Library, Handle);

impl<'a> Krb5<'a> {
    fn new(library: &'a Library) -> Result<Self, GssError> {
        let mut context = Self(library, null_mut());
        // SAFETY: The pointer is valid for the call. After a failure, the handle is null.
        let code = unsafe { (library.krb5_init_context)(&raw mut context.1) };
        context.check(code).map(|()| context)
    }

    /// Explains the result of the last call.
    fn check(&self, code: i32) -> Result<(), GssError> {
        if code == 0 {
            return Ok(());
        }

        // SAFETY: Both calls allow a null context, and the message is always a C string of ours.
        unsafe {
            let text = (self.0.krb5_get_error_message)(self.1, code);
            let message = CStr::from_ptr(text).to_string_lossy().into_owned();
            (self.0.krb5_free_error_message)(self.1, text);
            Err(GssError { code, message })
        }
    }

    fn keytab(&self, name: &CStr) -> Result<Owned<'_>, GssError> {
        // SAFETY: The handle is that of an open keytab.
        let close = |Krb5(library, context): &Krb5<'_>, keytab| unsafe {
            (library.krb5_kt_close)(*context, keytab);
        };
        let mut keytab = null_mut();

        // SAFETY: All pointers are valid for the call.
        self.check(unsafe { (self.0.krb5_kt_resolve)(self.1, name.as_ptr(), &raw mut keytab) })?;
        Ok(Owned(self, keytab, close))
    }

    fn principal(&self, text: &str) -> Result<Owned<'_>, GssError> {
        // SAFETY: The handle is that of a principal.
        let free = |Krb5(library, context): &Krb5<'_>, it| unsafe {
            (library.krb5_free_principal)(*context, it)
        };
        let text = c_string(text)?;
        let mut principal = null_mut();

        // SAFETY: All pointers are valid for the call.
        self.check(unsafe { (self.0.krb5_parse_name)(self.1, text.as_ptr(), &raw mut principal) })?;
        Ok(Owned(self, principal, free))
    }

    /// The text of a principal, with its realm.
    ///
    /// # Safety
    /// The handle must be that of a principal.
    unsafe fn text_of(&self, principal: Handle) -> Result<String, GssError> {
        let mut name = null_mut();
        // SAFETY: After a success, `name` is a C string of ours.
        unsafe {
            self.check((self.0.krb5_unparse_name)(self.1, principal, &raw mut name))?;
            let text = CStr::from_ptr(name).to_string_lossy().into_owned();
            (self.0.krb5_free_unparsed_name)(self.1, name);
            Ok(text)
        }
    }

    /// Reads all entries of a keytab.
    fn entries(&self, keytab: &str) -> Result<Entries<'_>, GssError> {
        let Self(library, context) = self;
        let keytab = self.keytab(&c_string(keytab)?)?;
        let mut entries = Entries(self, Vec::new());
        let mut cursor = null_mut();
        let mut code = 0;

        // SAFETY: A cursor that was started is ended once. Only filled entries are kept.
        unsafe {
            self.check((library.krb5_kt_start_seq_get)(
                *context,
                keytab.1,
                &raw mut cursor,
            ))?;

            while code == 0 {
                let mut entry = KeytabEntry::EMPTY;
                code = (library.krb5_kt_next_entry)(
                    *context,
                    keytab.1,
                    &raw mut entry,
                    &raw mut cursor,
                );

                if code == 0 {
                    entries.1.push(entry);
                }
            }

            (library.krb5_kt_end_seq_get)(*context, keytab.1, &raw mut cursor);
        }

        if code != END_OF_KEYTAB {
            self.check(code)?;
        }

        Ok(entries)
    }
}

impl Drop for Krb5<'_> {
    fn drop(&mut self) {
        // SAFETY: The handle is ours or null.
        unsafe { (self.0.krb5_free_context)(self.1) };
    }
}

/// A handle of `libkrb5`, and the function that releases it.
struct Owned<'a>(&'a Krb5<'a>, Handle, fn(&Krb5<'_>, Handle));

impl Drop for Owned<'_> {
    fn drop(&mut self) {
        (self.2)(self.0, self.1);
    }
}

/// Entries that the library has filled.
struct Entries<'a>(&'a Krb5<'a>, Vec<KeytabEntry>);

impl Drop for Entries<'_> {
    fn drop(&mut self) {
        let Krb5(library, context) = self.0;
        for entry in &mut self.1 {
            // SAFETY: The contents are ours.
            unsafe { (library.krb5_free_keytab_entry_contents)(*context, entry) };
        }
    }
}

/// A copy of some keys of a keytab, in the library's memory. A credential that is made from it keeps it alive.
pub(crate) struct Keys<'a> {
    _keytab: Owned<'a>,
    name: CString,
    /// A fingerprint that changes with the keys, but not with their order or their versions.
    pub(crate) fingerprint: u64,
}

impl Library {
    /// Runs `work` with the keys that a keytab has for `principal`, or with all of them. `select` gets the text of the
    /// principal and those of the entries, and says which entries count as its own. Blocks.
    pub(crate) fn with_keys<T>(
        &self,
        keytab: &str,
        principal: Option<&str>,
        select: impl FnOnce(Option<&str>, &[String]) -> Result<Vec<bool>, GssError>,
        work: impl FnOnce(&Keys<'_>) -> T,
    ) -> Result<T, GssError> {
        let krb5 = Krb5::new(self)?;
        let entries = krb5.entries(keytab)?;
        let owner = principal.map(|text| krb5.principal(text)).transpose()?;

        // SAFETY: Each entry has a principal.
        let names = entries
            .1
            .iter()
            .map(|entry| unsafe { krb5.text_of(entry.principal) });

        // SAFETY: It is a principal.
        let wanted = owner
            .as_ref()
            .map(|owner| unsafe { krb5.text_of(owner.1) })
            .transpose()?;
        let selected = select(wanted.as_deref(), &names.collect::<Result<Vec<_>, _>>()?)?;
        let name = memory_name()?;
        let copy = krb5.keytab(&name)?;
        let mut contents = BTreeSet::new();

        let selected: Vec<_> = entries
            .1
            .iter()
            .zip(selected)
            .filter_map(|(entry, is)| is.then_some(entry))
            .collect();

        let versions: Vec<_> = selected
            .iter()
            .map(|entry| (entry.version, entry.timestamp))
            .collect();

        // The library puts each entry in front of the others. So the last one of a version wins, as in Java.
        for entry in selected {
            let principal = owner.as_ref().map_or(entry.principal, |owner| owner.1);
            let version = unwrapped_version((entry.version, entry.timestamp), &versions);
            let renamed = KeytabEntry {
                principal,
                version,
                key: Key { ..entry.key },
                ..*entry
            };

            // SAFETY: All pointers are valid for the call. A key has as many bytes as its length says, and the library
            // refuses an empty one in a keytab.
            unsafe {
                krb5.check((self.krb5_kt_add_entry)(krb5.1, copy.1, &raw const renamed))?;
                contents.insert(std::slice::from_raw_parts(
                    entry.key.contents,
                    entry.key.length as usize,
                ));
            }
        }

        let mut hasher = DefaultHasher::new();
        contents.hash(&mut hasher);
        Ok(work(&Keys {
            _keytab: copy,
            name,
            fingerprint: hasher.finish(),
        }))
    }
}

/// The version of a key that was written at a time, among `all` such pairs. Older keytabs store one byte of it, and the
/// library allows for that only in files.
fn unwrapped_version((version, time): (u32, i32), all: &[(u32, i32)]) -> u32 {
    let has_wrapped = version < 128
        && all
            .iter()
            .any(|(other, then)| (241..256).contains(other) && *then <= time);
    if has_wrapped { version + 256 } else { version }
}

/// A new name for a keytab or a ticket cache in the library's memory.
fn memory_name() -> Result<CString, GssError> {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    c_string(&format!(
        "MEMORY:dohle-{}",
        COUNT.fetch_add(1, Ordering::Relaxed)
    ))
}

/// The name of a client or a service.
#[derive(Debug)]
pub(crate) struct Name(&'static Library, Handle);

// SAFETY: The library ties no handle to a thread, and a shared name is only read.
unsafe impl Send for Name {}
// SAFETY: See above.
unsafe impl Sync for Name {}

impl Name {
    /// A principal such as `kafka/host@REALM`. Without `@`, it is in the default realm.
    pub(crate) fn principal(library: &'static Library, text: &str) -> Result<Self, GssError> {
        Self::import(library, text, &PRINCIPAL_NAME)
    }

    /// A service on a host, whose name the library completes as `krb5.conf` says.
    pub(crate) fn service(
        library: &'static Library,
        service: &str,
        host: &str,
    ) -> Result<Self, GssError> {
        Self::import(library, &format!("{service}@{host}"), &HOST_BASED_SERVICE)
    }

    fn import(library: &'static Library, text: &str, kind: &Oid) -> Result<Self, GssError> {
        let text = c_string(text)?;
        let mut name = Self(library, null_mut());
        let text = Buffer::of(text.as_bytes());

        // SAFETY: All pointers are valid for the call.
        library.call(|minor| unsafe {
            (library.gss_import_name)(minor, &raw const text, kind, &raw mut name.1)
        })?;
        Ok(name)
    }

    fn text(&self) -> Result<String, GssError> {
        // SAFETY: All pointers are valid for the call. The library refuses a null name.
        let (_, text) = self.0.call_for_bytes(|minor, text| unsafe {
            (self.0.gss_display_name)(minor, self.1, text, null_mut())
        })?;
        String::from_utf8(text).map_err(|_| GssError::new("the principal is not UTF-8"))
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        // SAFETY: The handle is ours or null.
        unsafe { (self.0.gss_release_name)(&mut 0, &raw mut self.1) };
    }
}

/// The keys of a service, or the tickets of a client.
#[derive(Debug)]
pub(crate) struct Credential {
    library: &'static Library,
    handle: Handle,
    /// The ticket cache that was made for this credential, and ends with it.
    own_cache: Option<CString>,
}

// SAFETY: The library ties no handle to a thread, and each credential has a lock of its own.
unsafe impl Send for Credential {}
// SAFETY: See above.
unsafe impl Sync for Credential {}

impl Credential {
    /// Accepts the tickets that one of the keys can decrypt. For a credential with a name, the library would also
    /// insist on the ticket's key version.
    pub(crate) fn of_service(library: &'static Library, keys: &Keys<'_>) -> Result<Self, GssError> {
        Ok(Self::acquire(library, None, ACCEPT, &[(c"keytab", &keys.name)], None)?.0)
    }

    /// Gets a ticket-granting ticket from the KDC, and keeps it in memory. Returns its lifetime, too. Blocks.
    pub(crate) fn from_keys(
        library: &'static Library,
        keys: &Keys<'_>,
        principal: &str,
    ) -> Result<(Self, Duration), GssError> {
        let name = Name::principal(library, principal)?;
        let cache = memory_name()?;
        let store = [(c"client_keytab", &keys.name), (c"ccache", &cache)];
        Self::acquire(library, Some(&name), INITIATE, &store, Some(cache.clone()))
    }

    /// The tickets in a cache, or in the user's default one. Blocks.
    pub(crate) fn from_cache(
        library: &'static Library,
        cache: Option<&str>,
        name: Option<&Name>,
    ) -> Result<Self, GssError> {
        let cache = cache.map(c_string).transpose()?;
        let store: Vec<_> = cache.iter().map(|cache| (c"ccache", cache)).collect();
        match Self::acquire(library, name, INITIATE, &store, None)? {
            (_, Duration::ZERO) => Err(GssError::new("the ticket has expired")),
            (credential, _) => Ok(credential),
        }
    }

    fn acquire(
        library: &'static Library,
        name: Option<&Name>,
        usage: c_int,
        store: &[(&CStr, &CString)],
        own_cache: Option<CString>,
    ) -> Result<(Self, Duration), GssError> {
        let entries: Vec<_> = store
            .iter()
            .map(|(key, value)| StoreEntry {
                key: key.as_ptr(),
                value: value.as_ptr(),
            })
            .collect();

        let store = Store {
            count: entries.len() as u32,
            elements: entries.as_ptr(),
        };

        // The library refuses a store without entries.
        let store = if entries.is_empty() {
            null()
        } else {
            &raw const store
        };

        // Otherwise a listener would also speak SPNEGO, and whatever else the system has.
        let mechanism = KERBEROS;
        let mechanisms = OidSet {
            count: 1,
            elements: &raw const mechanism,
        };

        let name = name.map_or(null_mut(), |name| name.1);
        let mut credential = Self {
            library,
            handle: null_mut(),
            own_cache,
        };
        let mut seconds = 0;

        // SAFETY: All pointers are valid for the call.
        library.call(|minor| unsafe {
            let mechanisms = &raw const mechanisms;
            let handle = &raw mut credential.handle;
            (library.gss_acquire_cred_from)(
                minor,
                name,
                0,
                mechanisms,
                usage,
                store,
                handle,
                null_mut(),
                &raw mut seconds,
            )
        })?;

        Ok((credential, Duration::from_secs(seconds.into())))
    }
}

impl Drop for Credential {
    fn drop(&mut self) {
        let library = self.library;
        // SAFETY: The handle is ours or null.
        unsafe { (library.gss_release_cred)(&mut 0, &raw mut self.handle) };

        let Some(name) = &self.own_cache else { return };
        let mut cache = null_mut();

        // SAFETY: Destroying a cache also releases its handle.
        library.with_krb5(|context| unsafe {
            ((library.krb5_cc_resolve)(context, name.as_ptr(), &raw mut cache) == 0)
                .then(|| (library.krb5_cc_destroy)(context, cache))
        });
    }
}

/// The security context of one login.
#[derive(Debug)]
pub(crate) struct Context(&'static Library, Handle);

// SAFETY: The library ties no handle to a thread, and every call borrows the context mutably.
unsafe impl Send for Context {}
// SAFETY: See above.
unsafe impl Sync for Context {}

impl Context {
    /// Checks the first token of a client. Returns the context, the client's principal, and the token that proves this
    /// side, which is empty unless the client has asked for it. Blocks.
    pub(crate) fn accept(
        keys: &Credential,
        token: &[u8],
    ) -> Result<(Self, String, Vec<u8>), GssError> {
        let library = keys.library;
        let token = Buffer::of(token);
        let none = null_mut();
        let mut context = Self(library, null_mut());
        let mut client = Name(library, null_mut());

        // SAFETY: All pointers are valid for the call.
        let (major, proof) = library.call_for_bytes(|minor, proof| unsafe {
            let context = &raw mut context.1;
            let token = &raw const token;
            let client = &raw mut client.1;
            (library.gss_accept_sec_context)(
                minor,
                context,
                keys.handle,
                token,
                none,
                client,
                none,
                proof,
                none,
                none,
                none,
            )
        })?;

        if major & CONTINUE_NEEDED != 0 {
            return Err(GssError::new(
                "the token does not complete a security context",
            ));
        }

        Ok((context, client.text()?, proof))
    }

    /// Begins a login at a service. Returns the context and its first token. Blocks.
    pub(crate) fn initiate(
        tickets: &Credential,
        service: &Name,
    ) -> Result<(Self, Vec<u8>), GssError> {
        let mut context = Self(tickets.library, null_mut());
        let (_, token) = context.advance(tickets, service, null())?;
        Ok((context, token))
    }

    /// Checks the token with which the service proves itself. The other arguments are those of
    /// [`initiate`](Self::initiate).
    pub(crate) fn verify(
        &mut self,
        tickets: &Credential,
        service: &Name,
        proof: &[u8],
    ) -> Result<(), GssError> {
        match self.advance(tickets, service, &Buffer::of(proof))? {
            (major, _) if major & CONTINUE_NEEDED != 0 => {
                Err(GssError::new("the security context is not complete"))
            }
            _ => Ok(()),
        }
    }

    fn advance(
        &mut self,
        tickets: &Credential,
        service: &Name,
        input: *const Buffer,
    ) -> Result<(u32, Vec<u8>), GssError> {
        let library = self.0;
        let context = &raw mut self.1;
        let none = null_mut();

        // SAFETY: `input` is null or valid for the call, like all other pointers.
        library.call_for_bytes(|minor, output| unsafe {
            let tickets = tickets.handle;
            let service = service.1;
            let initiate = library.gss_init_sec_context;
            initiate(
                minor,
                tickets,
                context,
                service,
                &KERBEROS,
                CONTEXT_FLAGS,
                0,
                none,
                input,
                none,
                output,
                none,
                none,
            )
        })
    }

    /// Signs a message, without encrypting it.
    pub(crate) fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, GssError> {
        // SAFETY: All pointers are valid for the call.
        let (_, token) = self.0.call_for_bytes(|minor, token| unsafe {
            (self.0.gss_wrap)(minor, self.1, 0, 0, &Buffer::of(message), null_mut(), token)
        })?;
        Ok(token)
    }

    /// Checks a token that the peer has wrapped, and returns its message.
    pub(crate) fn unwrap_token(&mut self, token: &[u8]) -> Result<Vec<u8>, GssError> {
        // SAFETY: All pointers are valid for the call.
        let (_, message) = self.0.call_for_bytes(|minor, message| unsafe {
            (self.0.gss_unwrap)(
                minor,
                self.1,
                &Buffer::of(token),
                message,
                null_mut(),
                null_mut(),
            )
        })?;

        Ok(message)
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: The handle is ours, or null, which the library refuses.
        unsafe { (self.0.gss_delete_sec_context)(&mut 0, &raw mut self.1, null_mut()) };
    }
}

fn c_string(text: &str) -> Result<CString, GssError> {
    CString::new(text).map_err(|_| GssError::new("a name contains a NUL character"))
}

/// The name that the system's resolver has for an address, or else the text of the address. Blocks.
pub(crate) fn name_of_address(address: IpAddr) -> Option<String> {
    unsafe extern "C" {
        fn getnameinfo(
            _: *const c_void,
            _: u32,
            _: *mut c_char,
            _: u32,
            _: *mut c_char,
            _: u32,
            _: c_int,
        ) -> c_int;
    }

    /// `NI_MAXHOST`
    const SIZE: u32 = 1025;

    let address = SocketAddrAny::from(SocketAddr::new(address, 0));
    let mut name = [0_u8; SIZE as usize];

    // SAFETY: The address has this length, and the call writes at most `SIZE` bytes.
    let code = unsafe {
        getnameinfo(
            address.as_ptr().cast(),
            address.addr_len(),
            name.as_mut_ptr().cast(),
            SIZE,
            null_mut(),
            0,
            0,
        )
    };
    if code != 0 {
        return None;
    }

    let name = CStr::from_bytes_until_nul(&name).ok()?;
    name.to_str().ok().map(str::to_owned)
}

/// Sets an environment variable, unless the process may have other threads, which could be reading the environment.
/// Returns whether it has done so.
#[expect(
    clippy::disallowed_methods,
    reason = "it counts the real threads of the process"
)]
pub(crate) fn set_variable(name: &str, value: &OsStr) -> bool {
    let is_alone = std::fs::read_dir("/proc/self/task").is_ok_and(|threads| threads.count() == 1);
    if is_alone {
        // SAFETY: This is the only thread.
        unsafe { std::env::set_var(name, value) };
    }
    is_alone
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_version_follows_a_high_one_that_is_not_newer() {
        let all = [(3, 10), (255, 20), (1, 30)];
        assert_eq!(all.map(|key| unwrapped_version(key, &all)), [3, 255, 257]);
    }
}
