//! `dohle recover claim-bucket`: lets a cluster write to a bucket whose token it does not know.

use std::io::{BufRead, Write};
use std::process::ExitCode;

use clap::Args;

use crate::own_commands::{ClusterOptions, confirm, finish};
use crate::tool::{Ended, block_on};

/// The options of `dohle recover claim-bucket`.
#[derive(Debug, Args)]
pub struct ClaimBucketOptions {
    #[command(flatten)]
    cluster: ClusterOptions,

    /// Do not ask for a confirmation
    #[arg(long, short)]
    yes: bool,

    /// Only show what would happen
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
}

/// Runs the command, and returns its exit status.
#[must_use]
pub fn claim_bucket(options: &ClaimBucketOptions) -> ExitCode {
    let ended = block_on(claim(
        options,
        &mut std::io::stdin().lock(),
        &mut std::io::stdout(),
    ));
    finish(ended, "Alter on the cluster")
}

async fn claim(
    options: &ClaimBucketOptions,
    input: &mut dyn BufRead,
    out: &mut dyn Write,
) -> Ended {
    let admin = options.cluster.connect("dohle-recover").await?;
    let Some(problem) = admin.claim_bucket(true).await? else {
        writeln!(
            out,
            "This cluster knows the token of its bucket, so nothing was changed."
        )?;
        return Ok(ExitCode::SUCCESS);
    };

    admin.check_bucket_claim().await?;
    writeln!(out, "This cluster does not write to its bucket: {problem}.")?;
    writeln!(
        out,
        "After the claim, it does, and any other cluster that uses the same folder no longer can."
    )?;

    writeln!(
        out,
        "Its leaders will set aside remote records that differ from their own, and apply their retention to the rest."
    )?;
    writeln!(
        out,
        "If another cluster has written there, they will also upload their local records again."
    )?;

    writeln!(
        out,
        "If this cluster is a copy for a test, do not go on: give it a copy of the bucket instead."
    )?;

    if options.dry_run {
        writeln!(out, "Nothing was changed.")?;
        return Ok(ExitCode::SUCCESS);
    }

    if !options.yes {
        confirm(input, out)?;
    }

    admin.claim_bucket(false).await?;
    writeln!(out, "The bucket belongs to this cluster.")?;
    Ok(ExitCode::SUCCESS)
}
