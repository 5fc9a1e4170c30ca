class Pitstop < Formula
  desc "Drain, reboot and upgrade Kubernetes nodes safely"
  homepage "@HOMEPAGE@"
  version "@VERSION@"
  license "Apache-2.0"

@ARCHIVES@

  def install
    bin.install Dir["bin/*"]
    bin.install_symlink "pitstop" => "kubectl-pitstop"
    man1.install Dir["share/man/man1/*"]
    doc.install Dir["share/doc/pitstop/*"]
    bash_completion.install "share/bash-completion/completions/pitstop"
    zsh_completion.install "share/zsh/vendor-completions/_pitstop"
    fish_completion.install "share/fish/vendor_completions.d/pitstop.fish"
  end

  test do
    assert_match version.to_s, shell_output("#{bin}/pitstop --version")
  end
end
