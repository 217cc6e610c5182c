//! The permissions of a node's files, which contain keys, values and the hashes of access tokens.
//!
//! A private file or directory has an access control list (ACL) that admits only this user, the system and
//! the administrators. Files in a data directory inherit its ACL. If the operator has disabled inheritance on
//! a data directory, its ACL is theirs, and stays.

use std::ffi::c_void;
use std::fs::{self, Metadata, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::windows::fs::OpenOptionsExt as _;
use std::os::windows::io::{AsRawHandle as _, FromRawHandle as _, OwnedHandle};
use std::path::{Path, PathBuf};
use std::ptr::{null, null_mut};

use raft_fork::File;
use windows_sys::Win32::Foundation::{ERROR_SHARING_VIOLATION, GENERIC_WRITE, LocalFree};
use windows_sys::Win32::Security::Authorization::{
    ConvertSidToStringSidW, ConvertStringSecurityDescriptorToSecurityDescriptorW, GetSecurityInfo,
    SDDL_REVISION_1, SE_FILE_OBJECT, SetSecurityInfo,
};
use windows_sys::Win32::Security::{
    DACL_SECURITY_INFORMATION, GetSecurityDescriptorControl, GetSecurityDescriptorDacl, GetTokenInformation,
    PROTECTED_DACL_SECURITY_INFORMATION, SE_DACL_PROTECTED, TOKEN_QUERY, TOKEN_USER, TokenUser,
    UNPROTECTED_DACL_SECURITY_INFORMATION,
};
use windows_sys::Win32::Storage::FileSystem::{
    FILE_FLAG_OPEN_REPARSE_POINT, FILE_LIST_DIRECTORY, FILE_READ_ATTRIBUTES, FILE_SHARE_DELETE, READ_CONTROL,
    WRITE_DAC,
};
use windows_sys::Win32::System::Threading::{GetCurrentProcess, OpenProcessToken};

use super::fs::options_with_access;
use super::{check, has_code};

/// The rights to read and replace an ACL.
const ACL_RIGHTS: u32 = READ_CONTROL | WRITE_DAC | FILE_READ_ATTRIBUTES;

/// Creates a file in a data directory, or empties an existing one.
pub fn create(path: &Path) -> io::Result<File> {
    File::create(path)
}

/// Opens a file in a data directory with options that may create it.
pub fn create_with(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    File::with(options, path)
}

/// Creates a directory within a data directory, if it does not exist.
pub fn create_dir(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}

/// Creates a data directory and its missing parents.
pub fn create_data_dir(path: &Path, _missing: &[&Path]) -> io::Result<()> {
    create_private_dir_all(path)
}

/// Creates a private directory and its missing parents.
pub fn create_private_dir_all(path: &Path) -> io::Result<()> {
    if !path.is_dir() {
        fs::create_dir_all(path)?;
        warn_if_failed(open_directory_acl(path).and_then(|directory| make_private(&directory)), path);
    }
    Ok(())
}

/// Opens a file outside a data directory for writing, and makes it private. Nobody else can open it
/// meanwhile, and it does not follow a link.
///
/// # Errors
/// `ResourceBusy` if another process has the file open.
pub fn open_private(options: &mut OpenOptions, path: &Path) -> io::Result<fs::File> {
    options.write(true).access_mode(GENERIC_WRITE | ACL_RIGHTS).share_mode(FILE_SHARE_DELETE);
    let file = options.custom_flags(FILE_FLAG_OPEN_REPARSE_POINT).open(path).map_err(|error| {
        let is_busy = has_code(&error, &[ERROR_SHARING_VIOLATION]);
        if is_busy { io::Error::new(ErrorKind::ResourceBusy, error) } else { error }
    })?;
    if file.metadata()?.is_symlink() {
        return Err(io::Error::other(format!("{} is a link", path.display())));
    }
    warn_if_failed(make_private(&file), path);
    Ok(file)
}

/// Opens a file for writing. If that creates it, it inherits the ACL of its directory.
pub fn open_public(options: &mut OpenOptions, path: &Path) -> io::Result<fs::File> {
    options.write(true).open(path)
}

/// Does nothing: the file stays private.
pub fn keep_permissions(_: &fs::File, _replaced: Option<&Metadata>) {}

/// Makes the content of a directory inherit its ACL again. Files that were moved into it have kept their old
/// ACL, which may not admit the user that runs the node. Owners stay, because access follows the ACL.
pub fn chown_like(path: &Path, _like: &Path) -> io::Result<()> {
    if let Err(error) = reapply_acl(path) {
        tracing::warn!(path = %path.display(), %error,
            "cannot apply the directory's access control list to the new files, so a node that runs as \
             another user may be unable to read them");
    }
    Ok(())
}

fn reapply_acl(path: &Path) -> io::Result<()> {
    let directory = open_directory_acl(path)?;
    SecurityDescriptor::of(&directory)?.apply_to(&directory)
}

/// Makes a data directory and its content private, unless its inheritance is disabled. Returns whether
/// anything changed.
///
/// # Errors
/// Also if the directory has foreign files. Other users would lose access to them, so nothing is changed.
pub fn restrict_data_dir(path: &Path, _node_files: &[PathBuf], has_foreign_files: bool) -> io::Result<bool> {
    if SecurityDescriptor::of(&options_with_access(READ_CONTROL).open(path)?)?.is_protected()? {
        return Ok(false);
    }
    if has_foreign_files {
        return Err(io::Error::other(
            "the directory also has other files, so its access control list stays: move them, or disable the \
             directory's inheritance and set the list yourself",
        ));
    }
    make_private(&open_directory_acl(path)?).map(|()| true)
}

fn open_directory_acl(path: &Path) -> io::Result<fs::File> {
    options_with_access(ACL_RIGHTS | FILE_LIST_DIRECTORY).open(path)
}

/// Some file systems, as on USB sticks, have no ACLs.
fn warn_if_failed(result: io::Result<()>, path: &Path) {
    if let Err(error) = result {
        tracing::warn!(path = %path.display(), %error, "other users of this host may be able to read it");
    }
}

/// Memory that Windows has allocated for a result.
struct LocalMemory(*mut c_void);

impl Drop for LocalMemory {
    fn drop(&mut self) {
        // SAFETY: the pointer is null or came from `LocalAlloc`, and is freed only here.
        unsafe { LocalFree(self.0) };
    }
}

/// A valid security descriptor. Only its ACL is used.
struct SecurityDescriptor(LocalMemory);

impl SecurityDescriptor {
    fn of(file: &fs::File) -> io::Result<SecurityDescriptor> {
        let mut memory = LocalMemory(null_mut());
        let handle = file.as_raw_handle();
        let wanted = DACL_SECURITY_INFORMATION;
        let no_sid = null_mut();
        let no_acl = null_mut();
        // SAFETY: the handle is open, and the function writes only the pointer to the descriptor.
        check_code(unsafe {
            GetSecurityInfo(handle, SE_FILE_OBJECT, wanted, no_sid, no_sid, no_acl, no_acl, &raw mut memory.0)
        })?;
        Ok(SecurityDescriptor(memory))
    }

    fn from_sddl(text: &str) -> io::Result<SecurityDescriptor> {
        let text: Vec<u16> = text.encode_utf16().chain([0]).collect();
        let mut memory = LocalMemory(null_mut());
        let parse = ConvertStringSecurityDescriptorToSecurityDescriptorW;
        // SAFETY: the text ends with a zero, and the function writes only the pointer to the descriptor.
        check(unsafe { parse(text.as_ptr(), SDDL_REVISION_1, &raw mut memory.0, null_mut()) })?;
        Ok(SecurityDescriptor(memory))
    }

    /// Whether the ACL does not inherit from that of the parent directory.
    fn is_protected(&self) -> io::Result<bool> {
        let mut control = 0;
        let mut revision = 0;
        // SAFETY: the descriptor is valid, and the function writes two integers.
        check(unsafe { GetSecurityDescriptorControl(self.0.0, &raw mut control, &raw mut revision) })?;
        Ok(control & SE_DACL_PROTECTED != 0)
    }

    /// Replaces the ACL of a file or directory, and whether it is protected. The content of a directory
    /// inherits the new ACL.
    fn apply_to(&self, file: &fs::File) -> io::Result<()> {
        let mut is_present = 0;
        let mut acl = null_mut();
        let mut is_default = 0;
        let protection = if self.is_protected()? {
            PROTECTED_DACL_SECURITY_INFORMATION
        } else {
            UNPROTECTED_DACL_SECURITY_INFORMATION
        };
        let changed = DACL_SECURITY_INFORMATION | protection;
        let descriptor = self.0.0;
        let handle = file.as_raw_handle();
        // SAFETY: the ACL points into the descriptor, which is valid, and the handle is open.
        unsafe {
            check(GetSecurityDescriptorDacl(
                descriptor,
                &raw mut is_present,
                &raw mut acl,
                &raw mut is_default,
            ))?;
            check_code(SetSecurityInfo(handle, SE_FILE_OBJECT, changed, null_mut(), null_mut(), acl, null()))
        }
    }
}

/// Replaces the ACL of a file or directory. The content of a directory inherits it.
fn make_private(file: &fs::File) -> io::Result<()> {
    // In SDDL: allow all access to the user, the system and the administrators, also on the content.
    let inherit = if file.metadata()?.is_dir() { "OICI" } else { "" };
    let entries = [&current_user_sid()?, "SY", "BA"].map(|who| format!("(A;{inherit};FA;;;{who})"));
    SecurityDescriptor::from_sddl(&format!("D:P{}", entries.concat()))?.apply_to(file)
}

/// Returns the security identifier of the user of this process, as text.
fn current_user_sid() -> io::Result<String> {
    // A `TOKEN_USER`, followed by its identifier of at most 68 bytes.
    let mut buffer = [0_usize; 32];
    let user = buffer.as_mut_ptr().cast::<TOKEN_USER>();
    let size = size_of::<[usize; 32]>() as u32;
    let mut token = null_mut();
    let mut written = 0;
    let mut text = null_mut();
    // SAFETY: each result is used only after the call that writes it has succeeded. The buffer is aligned for
    // a `TOKEN_USER`, and the text ends with a zero.
    unsafe {
        check(OpenProcessToken(GetCurrentProcess(), TOKEN_QUERY, &raw mut token))?;
        let token = OwnedHandle::from_raw_handle(token);
        check(GetTokenInformation(token.as_raw_handle(), TokenUser, user.cast(), size, &raw mut written))?;
        check(ConvertSidToStringSidW((*user).User.Sid, &raw mut text))?;
        let _memory = LocalMemory(text.cast());
        let units: Vec<u16> = (0..).map(|at| *text.add(at)).take_while(|unit| *unit != 0).collect();
        Ok(String::from_utf16_lossy(&units))
    }
}

/// Converts the result of a function that returns an error code.
fn check_code(code: u32) -> io::Result<()> {
    if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(code.cast_signed())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_with_foreign_files_keeps_its_acl() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        fs::create_dir(&data).unwrap();
        let error = restrict_data_dir(&data, &[], true).unwrap_err();
        assert!(error.to_string().contains("other files"), "{error}");
        assert!(restrict_data_dir(&data, &[], false).unwrap());
    }

    #[test]
    fn a_moved_file_is_readable_after_the_acl_is_reapplied() {
        let directory = tempfile::tempdir().unwrap();
        let [data, staging] = ["data", "data/staging"].map(|name| directory.path().join(name));
        create_private_dir_all(&data).unwrap();
        create_private_dir_all(&staging).unwrap();
        fs::write(staging.join("file"), "text").unwrap();
        fs::rename(staging.join("file"), data.join("file")).unwrap();
        reapply_acl(&data).unwrap();
        assert_eq!(fs::read(data.join("file")).unwrap(), b"text");
    }
}
