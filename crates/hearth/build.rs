//! Lists the built files of the two web pages, for `src/pages.rs` to embed. They are committed, so
//! this needs no node. Also names the commit, for the reports of `hearth bench`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo names the folder"));
    for (page, dist) in [("chat", "../../edge/web/dist"), ("console", "../admin/console/dist")] {
        // The folder, because a new file must be noticed too.
        println!("cargo::rerun-if-changed={dist}");
        let is_built = Path::new(dist).join("index.html").exists();
        assert!(is_built, "{dist} has no index.html; run `npm ci && npm run build`");
        let dist = fs::canonicalize(dist)?;
        let mut rows = Vec::new();
        list(&dist, &dist, &mut rows)?;
        rows.sort();
        fs::write(out.join(format!("{page}.rs")), format!("&[{}]", rows.concat()))?;
    }
    println!("cargo::rustc-env=HEARTH_COMMIT={}", commit().unwrap_or("unknown".into()));
    Ok(())
}

/// None outside a clone.
fn commit() -> Option<String> {
    let git = |args: &[&str]| {
        let output = Command::new("git").args(args).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let reflog = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    // A file that is missing would count as changed at every build.
    if Path::new(&reflog).exists() {
        println!("cargo::rerun-if-changed={reflog}");
    }
    git(&["rev-parse", "--short", "HEAD"])
}

fn list(dist: &Path, folder: &Path, rows: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            list(dist, &path, rows)?;
        } else {
            let name = path.strip_prefix(dist).expect("it was found there");
            rows.push(format!("({name:?}, include_bytes!({path:?})),"));
        }
    }
    Ok(())
}
