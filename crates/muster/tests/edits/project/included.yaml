groups:
  a:
    files: { /etc/app/included: from another file }
